package health

import "time"

// panicPause is how long the event loop leaves what is due alone after a panic
// in it: an entry that panics each time must not make the loop spin.
const panicPause = time.Second
