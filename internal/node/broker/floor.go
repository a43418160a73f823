package broker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
)

// A node serves only at compat.Floor or above, so no service after reachFloor asks for a lower
// level. The steps before it write nothing that the cluster's level lacks: a node that waits can go
// back to its earlier release.
//
// Suppose that three nodes of level 12 are stopped, and started with this release. Each registers
// at level 12, which records its release, and waits. After the third registration, the controller
// accepts the raise. It is one metadata entry, so a kill leaves the cluster at level 12 or at 17.

const (
	floorRetry = 200 * time.Millisecond
	// floorQuiet is how long a node waits before it logs why. The nodes of a cluster never start at
	// exactly the same time.
	floorQuiet = 2 * time.Second
	// floorRepeat is the interval at which an unchanged reason is logged again.
	floorRepeat = time.Minute
)

// reachFloor returns once the cluster has the lowest level at which this node serves.
func (b *Broker) reachFloor(ctx context.Context) error {
	floor := b.deps.release().Floor()
	if b.controller.Image().Level() < floor {
		b.attachWaiting()
	}
	began := b.deps.Clock.Now()
	var logged string
	var loggedAt time.Time
	for b.controller.Image().Level() < floor {
		err := b.raiseToFloor(ctx, b.cfg.NodesLeftBehind(), false)
		img := b.controller.Image()
		if img.Level() >= floor {
			break
		}
		why := fmt.Sprintf("the start waits until the cluster can be raised from level %d to %d: %s",
			img.Level(), floor, cmp.Or(b.floorObstacles(img), fmt.Sprint(err)))
		b.setState(why)
		now := b.deps.Clock.Now()
		if now.Sub(began) >= floorQuiet && (why != logged || now.Sub(loggedAt) >= floorRepeat) && ctx.Err() == nil {
			b.log.Warn(why)
			logged = why
			loggedAt = now
		}
		if !clock.Sleep(ctx, b.deps.Clock, floorRetry) {
			return fmt.Errorf("%s: %w", why, ctx.Err())
		}
	}
	return nil
}

// raiseToFloor makes one attempt. It changes nothing while the controller refuses the raise. An
// operator's request calls it too, at the same time as reachFloor.
func (b *Broker) raiseToFloor(ctx context.Context, without []kafka.BrokerID, dryRun bool) error {
	ctx, cancel := context.WithTimeout(ctx, quietWait)
	defer cancel()
	if err := b.controller.RaiseToFloor(ctx, without, true); err != nil || dryRun {
		return err
	}
	if err := b.keepMinInsync(ctx); err != nil {
		return err
	}
	return b.controller.RaiseToFloor(ctx, without, false)
}

// raiseWithout is raiseToFloor for an operator's request. The controller exempts only nodes that it
// has fenced, and after its own start, that takes a lease. So a request that comes early waits.
func (b *Broker) raiseWithout(ctx context.Context, without []kafka.BrokerID, dryRun bool) error {
	deadline := b.deps.Clock.Now().Add(2 * b.cfg.BrokerLease)
	for slices.ContainsFunc(without, b.awaitsFence) && b.deps.Clock.Now().Before(deadline) {
		if !clock.Sleep(ctx, b.deps.Clock, floorRetry) {
			return ctx.Err()
		}
	}
	return b.raiseToFloor(ctx, without, dryRun)
}

// awaitsFence reports whether another node is down, but not fenced yet.
func (b *Broker) awaitsFence(id kafka.BrokerID) bool {
	other := b.controller.Image().Broker(id)
	_, connected := b.releaseNow(id)
	return id != b.id && other != nil && !other.Fenced && !connected
}

// floorObstacles names the nodes that prevent the raise, with the next step; "" if it knows none.
func (b *Broker) floorObstacles(img *metadata.Image) string {
	floor := b.deps.release().Floor()
	releases := b.controller.Releases()
	var running, stopped []string
	var down []kafka.BrokerID
	for other := range img.Brokers() {
		release, known := releases[other.ID]
		switch now, connected := b.releaseNow(other.ID); {
		case known && release.RunsAt(floor), connected && now.RunsAt(floor):
		case connected:
			running = append(running, fmt.Sprintf("node %d runs %s", other.ID, now))
		case known:
			stopped = append(stopped, fmt.Sprintf("node %d is down, and last ran %s", other.ID, release))
			down = append(down, other.ID)
		default:
			stopped = append(stopped, fmt.Sprintf("node %d is down, and its release is unknown", other.ID))
			down = append(down, other.ID)
		}
	}
	switch {
	case len(running) > 0:
		return strings.Join(append(running, stopped...), "; ") + ". Either stop all nodes and start them with this " +
			"release, or go back to the earlier release on this node and first upgrade each node to 0.17.0 " +
			"(docs/operate/upgrade.md)"
	case len(down) > 0:
		if left := b.cfg.NodesLeftBehind(); len(left) > 0 {
			for _, id := range lists.Without(down, left) {
				stopped = append(stopped,
					fmt.Sprintf("%s=%s does not name node %d", config.UpgradeWithoutKey, b.cfg.UpgradeWithout, id))
			}
		}
		return strings.Join(stopped, "; ") + ". Start each such node with this release. If that is impossible, " +
			b.floorOverride(down) + " (docs/operate/upgrade.md)"
	}
	return ""
}

// floorOverride says how to go on without nodes that are down. A controller of 0.17.0 ignores the
// override, but its node serves commands.
func (b *Broker) floorOverride(down []kafka.BrokerID) string {
	leader := b.controller.Controller()
	release, connected := b.releaseNow(leader)
	leaderIsOlder := connected && release.Highest < b.deps.release().Highest
	return overrideAdvice(down, b.commandsHTTP(), leader, leaderIsOlder)
}

// commandsHTTP returns --http for a command on this node's host; "" without a listener.
func (b *Broker) commandsHTTP() string {
	if b.admin == nil {
		return ""
	}
	if b.cfg.HTTPS { // the certificate has the advertised name
		return "https://" + b.httpAddress(cmp.Or(b.endpoints()[0].Host, "localhost"))
	}
	return b.httpAddress("127.0.0.1")
}

// overrideAdvice always names the override, because a node that has the only copy of a partition
// cannot be removed. It names the setting too, because many nodes accept no changes over HTTP.
func overrideAdvice(down []kafka.BrokerID, http string, leader kafka.BrokerID, leaderIsOlder bool) string {
	ids := strings.Join(lists.Map(down, func(id kafka.BrokerID) string { return fmt.Sprint(id) }), ",")
	override := fmt.Sprintf("restart one waiting node with `--set %s=%s`", config.UpgradeWithoutKey, ids)
	if http != "" {
		command := fmt.Sprintf("chronik cluster upgrade --without %s --http %s", ids, http)
		const both = "run `%s` on this host; if this node accepts no changes over HTTP, %s"
		override = fmt.Sprintf(both, command, override)
	}
	if !leaderIsOlder {
		return override
	}
	return fmt.Sprintf("run `chronik cluster remove %d --lost` against node %d. To keep its replicas instead, "+
		"upgrade all running nodes, and then %s", down[0], leader, override)
}

// releaseNow returns the release of another node's process, if it is connected.
func (b *Broker) releaseNow(id kafka.BrokerID) (release compat.Release, connected bool) {
	if b.peers == nil {
		return release, false
	}
	status, _ := b.peers.Status(id)
	return status.Identity.Release, status.Connected
}

// lastStop returns the process whose clean stop has left the data directory; zero if that is not
// known. Call it before the metadata are opened.
//
// A stop below compat.CleanStopProof leaves no stamp. If the others raise the level before this
// node has registered, that would count as a crash. So the node names the last process that its own
// metadata know. An older copy of the directory names an earlier one, and still counts as crashed.
func (b *Broker) lastStop() [16]byte {
	stamp := b.store.Stamp()
	if stamp != [16]byte{} || b.store.Unclean() || b.newData {
		return stamp
	}
	known, err := controller.Inspect(b.deps.FS, b.metadataDir())
	if err != nil || known.Image.Has(compat.CleanStopProof) { // the controller reports damaged metadata
		return stamp
	}
	if self := known.Image.Broker(b.id); self != nil {
		return self.Incarnation
	}
	return stamp
}
