package broker

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
)

// The raise to the floor must not lower min.insync.replicas.
//
// Below compat.SharedMinInsync, each leader applies the higher of its own setting and the cluster's
// value. So three nodes with 1, 1 and 3 in their files run with 2, 2 and 3. From that level on, the
// highest setting of any node applies to all, which would be 1 if the third node had 1 too.
//
// The node that asks for the raise does not know the others' files. It stores the 2 for itself,
// because a value for all nodes would hide the 3. Once all nodes have reported their settings, and
// none is higher, it stores the value for all instead. The nodes then do not differ, and the value
// outlasts this node's removal.
//
// Only the process that has stored the value moves it. After a crash in between, it stays with the
// node and in force, because the metadata do not tell it from a value that an operator has set.

const keptMinInsyncReason = "the value in force before the cluster's level was raised"

// keepMinInsync stores the cluster's min.insync.replicas for this node, if its own is lower.
func (b *Broker) keepMinInsync(ctx context.Context) error {
	const key = metadata.MinInsyncReplicasKey
	img := b.controller.Image()
	if img.Has(compat.SharedMinInsync) {
		return nil
	}
	self := metadata.BrokerConfig(b.id)
	shared := img.Config(metadata.Resource{Type: metadata.BrokerResource})[key]
	own := strings.TrimSpace(cmp.Or(img.Config(self)[key], shared, b.cfg.Given()[key].Value))
	inForce := img.ClusterMinInsyncReplicas()
	if n, err := strconv.Atoi(own); err != nil || n >= inForce {
		return nil
	}
	b.keptMinInsync.Store(int32(inForce)) // before the call, which may take effect although it fails
	if err := b.setMinInsync(ctx, img, self, new(strconv.Itoa(inForce))); err != nil {
		return fmt.Errorf("keep %s at %d: %w", key, inForce, err)
	}
	b.log.Warn(fmt.Sprintf("%s is stored as %d, although this node's settings have %s, which the old level ignored; "+
		"remove that setting from all nodes (docs/operate/upgrade.md)", key, inForce, own))
	return nil
}

// shareKeptMinInsync moves the value of keepMinInsync to all nodes, once that hides no higher one.
func (b *Broker) shareKeptMinInsync(ctx context.Context) error {
	const key = metadata.MinInsyncReplicasKey
	value := int(b.keptMinInsync.Load())
	if value == 0 {
		return nil
	}
	img := b.controller.Image()
	self := metadata.BrokerConfig(b.id)
	all := metadata.Resource{Type: metadata.BrokerResource}
	kept := strconv.Itoa(value)
	if img.Config(self)[key] != kept || cmp.Or(img.Config(all)[key], kept) != kept {
		b.keptMinInsync.Store(0) // it has moved, or an operator has chosen another value
		return nil
	}
	if img.Follows() != "" { // a standby replaces the values for all nodes with its primary's
		return nil
	}
	for other := range img.Brokers() {
		reported, err := strconv.Atoi(strings.TrimSpace(img.Config(metadata.StaticConfig(other.ID))[key]))
		if err != nil || reported > value {
			return nil
		}
	}
	if err := b.setMinInsync(ctx, img, all, &kept); err != nil {
		return err
	}
	return b.setMinInsync(ctx, img, self, nil)
}

// setMinInsync fails if the resource has changed since img. A nil value removes the setting.
func (b *Broker) setMinInsync(ctx context.Context, img *metadata.Image, r metadata.Resource, value *string) error {
	return b.controller.SetConfig(ctx, metadata.SetConfig{
		Resource: r, Values: map[string]*string{metadata.MinInsyncReplicasKey: value}, Base: img.Offset(),
		Reason: keptMinInsyncReason,
	}, false)
}
