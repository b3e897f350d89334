package runner

// Signal wakes the loop that receives from a channel with a buffer of one. It never blocks.
func Signal(loop chan<- struct{}) {
	select {
	case loop <- struct{}{}:
	default:
	}
}
