package outage

// EventRecovered is recorded on the successor of a moved pod, once it is as well as that pod was.
const EventRecovered = "FailoverRecovered"
