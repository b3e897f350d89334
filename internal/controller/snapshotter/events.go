package snapshotter

// Reasons of the events on contents, as external-snapshotter names them. All are warnings.
const (
	// ReasonCreationFailed: the snapshot was not created, or may have been left behind.
	ReasonCreationFailed = "SnapshotCreationFailed"
	// ReasonCheckFailed: a later attempt, or the check whether the snapshot is ready, has failed.
	ReasonCheckFailed = "SnapshotContentCheckandUpdateFailed"
	// ReasonDeleteError: the snapshot was not deleted.
	ReasonDeleteError = "SnapshotDeleteError"
	// ReasonGroupCreationFailed is ReasonCreationFailed for a group.
	ReasonGroupCreationFailed = "GroupSnapshotCreationFailed"
	// ReasonGroupCheckFailed is ReasonCheckFailed for a group.
	ReasonGroupCheckFailed = "GroupSnapshotContentCheckandUpdateFailed"
	// ReasonGroupDeleteError is ReasonDeleteError for a group.
	ReasonGroupDeleteError = "GroupSnapshotDeleteError"
)
