package lifecycle

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// clusterSteps are the events of the table that concern a whole cluster, and the faults of nodes.
var clusterSteps = []step{
	{"set up a standby", 4, lacksStandby, (*world).follow},
	{"cut the standby's power", 2, following, func(w *world, _ *topic) { w.standby.killAll() }},
	{"start the standby", 5, standbyIsDown, (*world).resume},
	{"promote", 3, func(w *world, _ *topic) bool { return w.following() && !w.promoted }, (*world).promote},
	{"fail back", 6, func(w *world, _ *topic) bool { return w.following() && w.promoted }, (*world).failBack},
	{"restore", 2, always, (*world).restore},
	{"promote by mistake", 2, both(following, exists), (*world).promoteByMistake},
	{"rehearse", 2, both(lacksStandby, exists), (*world).rehearse},
	{"restart a node", 1, always, (*world).restart},
	{"replace a disk", 2, replicated, (*world).replaceDisk},
	{"replace a node", 3, replicated, (*world).replaceNode},
}

func (w *world) following() bool { return w.standby != nil && w.standby.client != nil }

func following(w *world, _ *topic) bool     { return w.following() }
func lacksStandby(w *world, _ *topic) bool  { return w.standby == nil }
func standbyIsDown(w *world, _ *topic) bool { return w.standby != nil && !w.following() }
func replicated(w *world, _ *topic) bool    { return len(w.primary.running()) > 1 }

func (w *world) follow(*topic) {
	w.standby = w.newCluster(w.size())
	w.standby.run("region follow --wait")
	w.standby.run("region status --wait")
}

func (w *world) resume(*topic) { w.standby.start() }

func (w *world) dropStandby() {
	if w.standby != nil {
		w.standby.killAll()
		w.standby = nil
	}
}

// replacePrimary makes another cluster the primary, after an event.
func (w *world) replacePrimary(next *cluster, e event) {
	w.primary.killAll()
	w.primary, w.promoted = next, e == promotion
	for _, tp := range w.topics {
		tp.undergo(e, 0)
	}
}

// awaitBackup waits until a disaster would lose nothing.
func (w *world) awaitBackup() {
	w.primary.run("backup status --wait")
	time.Sleep(2 * backupInterval) // the command does not wait for metadata, offsets and schemas
}

func (w *world) promote(*topic) {
	w.standby.run("region status --wait")
	w.primary.killAll()
	w.standby.run("region promote")
	w.replacePrimary(w.standby, promotion)
	w.standby = nil
}

// failBack promotes the standby of a promoted cluster, which still runs.
func (w *world) failBack(*topic) {
	w.standby.run("region status --wait")
	w.standby.run("region promote")
	w.replacePrimary(w.standby, failback)
	w.standby = nil
}

// restore replaces a lost primary. A standby goes on to follow the new one.
func (w *world) restore(*topic) {
	w.awaitBackup()
	w.primary.killAll()
	next := w.newCluster(w.size(), "restore.await=true")
	next.run("restore")
	w.replacePrimary(next, restore)
}

// promoteByMistake promotes the standby of a primary that stays in use.
func (w *world) promoteByMistake(tp *topic) {
	rival := w.standby
	w.standby = nil
	rival.run("region promote")
	w.claimFrom(rival, tp)
}

// rehearse restores the bucket of a running primary, which takes a flag.
func (w *world) rehearse(tp *topic) {
	w.awaitBackup()
	rival := w.newCluster(1, "restore.await=true")
	if output, ok := rival.try("restore"); ok || !strings.Contains(output, "--take-over") {
		w.t.Fatalf("restore does not notice the primary: %s", output)
	}
	rival.run("restore --dry-run")
	w.primary.run("backup status --check")
	rival.run("restore --take-over")
	w.claimFrom(rival, tp)
}

// claimFrom uses a cluster that has taken the bucket over, and gives the bucket back to the
// primary. None of the rival's changes may last.
func (w *world) claimFrom(rival *cluster, tp *topic) {
	w.awaitSettled(rival)
	nodetest.RegistryOf(w.t, rival.node()).Register(tp.subject(), w.number())
	rival.run("acl allow rival read %s", tp.name)
	rival.run("group reset-offsets %s --topic %s --to end", assigners, tp.name)
	nodetest.MustProduce(w.t, rival.client, &kgo.Record{Topic: tp.name, Value: []byte(`{"number":0,"word":"tea"}`)})
	time.Sleep(backupInterval)
	rival.killAll()
	time.Sleep(2 * backupInterval)
	w.primary.run("tier claim")
	w.awaitBackup() // by then, all nodes accept writes again
	w.primary.run("tier verify")
	for _, tp := range w.topics {
		tp.undergo(claim, 0)
	}
	w.write(tp) // a table loses the rival's rows at its next update
}

// killNode cuts the power of one node of the primary, and returns its index. The other nodes must
// carry on.
func (w *world) killNode() int {
	c := w.primary
	i := slices.Index(c.Nodes, pick(w, c.running()))
	c.kill(i, rand.New(rand.NewPCG(w.rng.Uint64(), 0)))
	if len(c.running()) > 0 {
		w.compare()
	}
	return i
}

func (w *world) startNode(i int) {
	if w.primary.Start(i); w.t.Failed() {
		w.t.FailNow()
	}
	w.awaitSettled(w.primary)
}

func (w *world) restart(*topic) { w.startNode(w.killNode()) }

func (w *world) replaceDisk(*topic) {
	c, i := w.primary, w.killNode()
	c.Disks[i] = vfstest.NewMem(0)
	if replaced := len(c.Nodes) > len(c.running())+1; replaced { // the settings may name no member any more
		updated := *c.Configs[i]
		updated.ClusterJoin = c.node().ClusterListener.Addr().String()
		c.Configs[i] = &updated
	}
	w.startNode(i)
}

func (w *world) replaceNode(*topic) {
	c, old := w.primary, kafka.BrokerID(w.killNode()+1)
	own, other := nodetest.FreeAddresses(w.t, 1)[0], c.node().ClusterListener.Addr().String()
	c.Add(append(slices.Clone(nodeSettings), "cluster.listen="+own, "cluster.join="+other)...)
	w.startNode(len(c.Nodes) - 1)
	c.run("cluster replace %d --with %d", old, len(c.Nodes))
}
