package outage

// EventRecovered is recorded on the successor of a moved pod, once it is Ready.
const EventRecovered = "FailoverRecovered"
