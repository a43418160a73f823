package health

import (
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/node/api"
)

// The kinds of faults. They are also kinds of problems, except that faults of partitions are split
// into several kinds of problems.
const (
	kindNoController = "no_controller"
	kindFenced       = "node_fenced"
	kindSilent       = "node_silent"
	kindPartitions   = "partitions"
	kindBucket       = "bucket"
)

// Fault is a problem that the state of the cluster shows.
type Fault struct {
	Text string
	kind string
	node kafka.BrokerID
}

// Faults returns the problems that a cluster's status shows. responds reports whether a live broker
// has responded.
func Faults(v *api.ClusterView, responds func(*api.BrokerView) bool) (all []Fault) {
	if v.Controller < 0 {
		all = append(all, Fault{Text: "no controller", kind: kindNoController})
	}
	for _, b := range v.Brokers {
		switch {
		case b.State != api.StateLive:
			all = append(all, Fault{fmt.Sprintf("broker %d is %s", b.ID, b.State), kindFenced, b.ID})
		case !responds(&b):
			all = append(all, Fault{fmt.Sprintf("broker %d does not respond", b.ID), kindSilent, b.ID})
		}
	}
	if v.Offline > 0 || v.UnderReplicated > 0 {
		text := fmt.Sprintf("%d partitions without a leader, %d under-replicated", v.Offline, v.UnderReplicated)
		all = append(all, Fault{Text: text, kind: kindPartitions})
	}
	for _, problem := range v.BucketProblems {
		all = append(all, Fault{Text: problem, kind: kindBucket})
	}
	return all
}
