package csirequest

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Interrupted reports whether a gRPC code means that the call ended without a result.
func Interrupted(code codes.Code) bool {
	return code == codes.DeadlineExceeded || code == codes.Canceled || code == codes.Unavailable || code == codes.Aborted
}

// IsFinalAnswer reports whether the error of a failed call proves that the driver received and finished it. Drivers
// choose their codes to suit the upstream sidecars, so these are the same.
func IsFinalAnswer(err error) bool {
	st, ok := status.FromError(err)
	return ok && st.Code() != codes.OK && !Interrupted(st.Code()) && st.Code() != codes.ResourceExhausted
}
