package contain

import (
	"cmp"
	"fmt"
	"path"
	"runtime"
	"strings"
)

// border says which directories and files below internal a contained panic may interrupt. The most
// specific entry counts. What has no entry is beyond the border.
var border = map[string]bool{
	// Values and encodings.
	"base/acl": true, "base/chans": true, "base/compat": true, "base/config": true,
	"base/crc32c": true, "base/cursor": true, "base/histogram": true, "base/human": true, "base/kafka": true,
	"base/keystore": true, "base/lists": true, "base/rangeread": true, "base/record": true, "base/shell": true,
	"base/textfile": true, "base/units": true, "base/wall": true, "remote/format": true,
	"base/wire": true, "base/wire/budget.go": false, "base/wire/buffer.go": false, "base/wire/frame.go": false,

	// The parts of the cluster that only read. An image of the metadata never changes.
	"cluster/metadata": true, "cluster/metadata/bus.go": false,
	"cluster/bounds": true, "cluster/peer/rpc.go": true, "cluster/replica/decode.go": true,
	"coord/group/batches.go": true, "coord/group/view.go": true, // a shard's loop calls them without Do
	// The planner of moves is pure.
	"cluster/rebalance": true, "cluster/rebalance/balancer.go": false, "cluster/rebalance/postpone.go": false,
	"cluster/rebalance/progress.go": false, "cluster/rebalance/throttle.go": false,
	// An iterator over a bucket's objects is on the stack of the loop's body.
	"remote/bucket/azure_read.go": true, "remote/bucket/dir.go": true, "remote/bucket/s3_read.go": true,

	// Optional features, and the previews of restores.
	"coord/schemas": true, "remote/link": true, "remote/restore": true, "remote/undo": true, "views": true,
	"cli/apply": true, "cli/output": true, "cli/state": true, "cli/subject": true, // for apply.file

	// The parts of tiering, backups and standbys that requests run. They read the bucket and a
	// status, or write objects that count only once the controller has created their topic.
	"remote/tier/fork.go": true, "remote/tier/manifests.go": true, "remote/tier/status.go": true,
	"remote/tier/restore.go": true, "remote/tier/restore_gaps.go": true, "remote/tier/restore_rebuild.go": true,
	"remote/tier/restore_transactions.go": true, "remote/tier/verify.go": true, "remote/tier/verify_records.go": true,
	"remote/backup/cut.go": true, "remote/backup/report_objects.go": true, "remote/backup/report_read.go": true,
	"remote/backup/schemas.go": true, "remote/carryover": true,
	"remote/ownership/chain.go": true, "remote/ownership/damaged.go": true, "remote/ownership/reports.go": true,
	"remote/recall/absorbed.go": true, "remote/recall/copy.go": true,
	"remote/standby/dry_run.go": true, "remote/standby/status.go": true,

	// Requests.
	"node/admin": true, "node/deadletter": true, "node/http": true, "node/inproc": true, "node/producer": true,
	"node/erase": true, "node/protection": true, "node/records": true, "node/retention": true,
	"node/kafka/delegation": true, "node/kafka/kafkaapi": true,
	"node/kafka/listener/authenticate.go": true, "node/kafka/listener/call.go": true, "node/kafka/listener/panics.go": true,
	"node/kafka/listener/read.go": true, "node/kafka/listener/unsupported.go": true, "node/kafka/listener/write.go": true,
	"node/auth": true, "node/auth/keys.go": false,
	"node/observe": true, "node/observe/auditlog": false, "node/observe/timeline": false,
	"node/broker": true, "node/broker/machine.go": false, // for the callbacks that it gives to handlers
}

// Allows reports whether a contained panic may interrupt the code of a file. name is relative to
// the directory internal.
func Allows(name string) bool {
	for ; name != "." && name != "/"; name = path.Dir(name) {
		if allowed, ok := border[name]; ok {
			return allowed
		}
	}
	return false
}

// root is the directory internal as stack traces name it, with a final slash.
var root = func() string {
	_, file, _, _ := runtime.Caller(0)
	return strings.TrimSuffix(file, "base/contain/border.go")
}()

// inspect reads the stack from the panic to the innermost call of Do. It must be called by a
// deferred function, during which that stack still exists. beyond is the first line on it that is
// beyond the border, or "".
//
// It goes by files, because an inlined closure has the name of another package.
func inspect() (site, beyond string) {
	callers := make([]uintptr, 64)
	n := runtime.Callers(0, callers)
	for n == len(callers) {
		callers = make([]uintptr, 2*n)
		n = runtime.Callers(0, callers)
	}
	frames := runtime.CallersFrames(callers[:n])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if strings.HasSuffix(frame.Function, "/base/contain.Do") {
			break
		}
		name, ours := strings.CutPrefix(frame.File, root)
		if !ours || path.Dir(name) == "base/contain" {
			continue
		}
		line := fmt.Sprintf("%s:%d", name, frame.Line)
		site = cmp.Or(site, line)
		if !Allows(name) {
			return site, line
		}
	}
	return site, ""
}
