// Package memory finds the memory limit of the process, and sizes budgets by it.
//
// Each package defines its budgets for a node with plenty of memory, and shrinks them with
// [Limit.Scale]. The limit is read once, at the start, and reaches the packages in config.Config.
// [OfCgroup] reads it from Linux.
//
// docs/reference/sizing.md lists the budgets that a user can set or run into. These are the others,
// with plenty of memory and with a limit of 256 MiB:
//
//	decoders and encoders of batches up to 8 MiB        16, or one per core    2
//	decoders and encoders of larger batches             128 MiB                16 MiB
//	decompressed batches above 2 MiB, in two pools      256 MiB each           32 MiB each
//	recently written records                            32 MiB                 4 MiB
//	the same, while they are written directly           256 MiB                none
//	records replayed after a crash                      64 MiB                 8 MiB
//	unacknowledged records of a replication connection  16 MiB                 4 MiB
//	data being uploaded to tiered storage               64 MiB                 16 MiB
//	cached lists and indexes of tiered segments         64 MiB                 8 MiB
//	concurrent repairs of damaged replicas              32                     4
//	responses to a link's fetches                       32 MiB                 4 MiB
//	commit markers of a fork or a topic's restore       32 MiB                 4 MiB
//	objects that a cluster's restore checks at once     16                     2
//	unsent responses of the schema registry             256 MiB                32 MiB
package memory
