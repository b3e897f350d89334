// Package journal stores small records durably in ConfigMaps, and batches the writes.
//
// A caller puts a record before an operation that must not be forgotten, and removes it afterwards. Put
// (journal.go) queues the record and returns once the API server has it. Run (run.go) writes all queued
// records and removals together, so under load a record costs a fraction of a write. A lone removal is
// delayed, because a stale record costs the next leader only one extra check.
//
// Records are spread over pages (page.go): ConfigMaps of bounded size, each with an epoch. Open (open.go)
// rewrites all pages with the next epoch, so that a late write of an earlier holder conflicts. A new page gets
// records only after the first page's epoch was checked. A page that an earlier release added without that
// check is discovered when its name is needed, and its records go to Config.Found. Records from a backup are
// quarantined (unreadable.go).
package journal
