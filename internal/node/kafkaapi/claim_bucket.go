package kafkaapi

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// ClaimKey is a broker key that, like [FlushKey], triggers an action and is not stored. Setting it
// to true forces the cluster to be the owner of its directory in the bucket, after another history
// or missing objects have fenced it.
const ClaimKey = "bucket.claim"

func (c *configChange) claims() bool {
	return c.key.kind == kmsg.ConfigResourceTypeBroker && !c.replace && c.changes(ClaimKey)
}

func (c *configChange) claim(ctx context.Context) error {
	o := c.operations[0]
	switch {
	case len(c.operations) > 1 || o.op != kmsg.IncrementalAlterConfigOpSet || o.value == nil || !strings.EqualFold(*o.value, "true"):
		return kafka.ErrInvalidRequest.With("%s claims the bucket and stores nothing: it must be the only key, with the value true", ClaimKey)
	case c.h.ClaimBucket == nil:
		return kafka.ErrInvalidRequest.With("this node has no bucket: set its key bucket")
	}
	if err := c.h.ClaimBucket(ctx, c.validateOnly); err != nil {
		return kafka.ErrPolicyViolation.With("the bucket was not claimed: %v", err)
	}
	return nil
}
