package tier

import (
	"sync/atomic"

	"chronik/internal/base/config"
)

// Refusals are the reasons for which a node refuses records from clients for topics that use the
// bucket. They begin and end independently. The zero value refuses nothing.
type Refusals struct {
	Replaced   Refusal // another cluster has taken over the directory in the bucket
	Superseded Refusal // a newer history of this cluster has written to the bucket
}

// A Refusal holds the error for clients while its reason lasts.
type Refusal struct{ err atomic.Pointer[error] }

// Set begins the refusal, or ends it if err is nil.
func (r *Refusal) Set(err error) { r.err.Store(&err) }

// For returns why clients cannot write to a topic; nil if they can.
func (r *Refusals) For(topic *config.Topic) error {
	if err := r.Replaced.err.Load(); (topic.RemoteStorage || topic.Copied) && err != nil && *err != nil {
		return *err
	}
	if err := r.Superseded.err.Load(); topic.RemoteStorage && err != nil { // nobody reads a copy
		return *err
	}
	return nil
}
