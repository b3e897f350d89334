package volume

import "context"

type migratedKey struct{}

// WithMigrated records in a call's context whether its volume was migrated from an in-tree plugin, for
// the call's metric.
func WithMigrated(ctx context.Context, migrated bool) context.Context {
	return context.WithValue(ctx, migratedKey{}, migrated)
}

// Migrated returns the value set by WithMigrated, or false for a call that is not about one volume.
func Migrated(ctx context.Context) bool {
	migrated, ok := ctx.Value(migratedKey{}).(bool)
	return ok && migrated
}
