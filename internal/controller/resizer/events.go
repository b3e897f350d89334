package resizer

// Reasons of the events on claims, as external-resizer names them.
const (
	// ReasonResizing: the expansion has begun, or waits for a move.
	ReasonResizing = "Resizing"
	// ReasonFileSystemResizeRequired: the volume has grown, and the kubelet has to finish the expansion.
	ReasonFileSystemResizeRequired = "FileSystemResizeRequired"
	// ReasonResizeSuccessful: the expansion is complete.
	ReasonResizeSuccessful = "VolumeResizeSuccessful"
	// ReasonResizeFailed: the expansion has failed, or cannot begin.
	ReasonResizeFailed = "VolumeResizeFailed"
	// ReasonModify: the modification has begun, or waits for a move.
	ReasonModify = "VolumeModify"
	// ReasonModifySuccessful: the volume has the attributes of the class.
	ReasonModifySuccessful = "VolumeModifySuccessful"
	// ReasonModifyCanceled: the claim no longer names a class that could not be applied.
	ReasonModifyCanceled = "VolumeModifyCanceled"
	// ReasonModifyFailed: the modification has failed, or cannot begin.
	ReasonModifyFailed = "VolumeModifyFailed"
)
