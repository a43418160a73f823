package groupapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"
	"unicode/utf8"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
)

const (
	// pauseWaitMax is three heartbeats of the consumer protocol, and fits in web.ChangeMax.
	pauseWaitMax = 15 * time.Second
	// pauseCheckEvery is the time between two looks at the members of a paused group.
	pauseCheckEvery = 200 * time.Millisecond
)

func (a *API) pauseGroup(ctx context.Context, r *web.Request, body *api.PauseChange) (api.ResultView, error) {
	name := r.PathValue("group")
	wait, err := checkPause(body)
	if err != nil {
		return api.ResultView{}, err
	}
	v, err := a.beforePauseChange(ctx, name)
	if err != nil {
		return api.ResultView{}, err
	}
	if name == "" || !utf8.ValidString(name) { // before preparePause, which may commit offsets
		return api.ResultView{}, web.Invalid("a group whose ID is empty or not UTF-8 cannot be paused: stop it instead")
	}
	if v.Handover, err = a.preparePause(ctx, r, name, body.Uncommitted); err != nil {
		return api.ResultView{}, err
	}
	p := metadata.Pause{By: pausedBy(r), Since: wall.Now(a.Kafka.Clock).UTC().Truncate(time.Millisecond)}
	change := "pause group " + web.Clip(name)
	if body.ForMillis != nil {
		length := clock.Millis(*body.ForMillis)
		p.Until = p.Since.Add(length)
		change += fmt.Sprintf(" for %v", length)
	}
	if len(v.Started) > 0 {
		change += ", and commit " + human.Count(len(v.Started), "missing offset")
	}
	v.Pause = kafkaapi.PauseView(p)
	err = a.Kafka.Store.SetConfig(ctx, metadata.PauseGroup(name, p, "an operator's request"), r.DryRun)
	if r.DryRun {
		return api.ResultView{Pause: v}, err
	}
	r.Client.Audit(change, err)
	if err != nil {
		return api.ResultView{}, err
	}
	a.awaitStop(ctx, r, v, wait)
	return api.ResultView{Pause: v}, nil
}

// checkPause checks the durations of a request, and returns how long it waits.
func checkPause(body *api.PauseChange) (wait time.Duration, _ error) {
	if n := body.ForMillis; n != nil && (*n < api.PauseMin.Milliseconds() || *n > api.PauseMax.Milliseconds()) {
		return 0, web.RefuseField("for_ms", "want %s, or none to pause until a resume", api.PauseRange)
	}
	n := body.WaitMillis
	if n == nil {
		return pauseWaitMax, nil
	}
	if *n < 0 || *n > pauseWaitMax.Milliseconds() {
		return 0, web.RefuseField("wait_ms", "want from 0 to %v", pauseWaitMax)
	}
	return clock.Millis(*n), nil
}

// pausedBy names the client. In a cluster without logins, only its address tells operators apart.
func pausedBy(r *web.Request) string {
	if r.Client.Principal == auth.Anonymous {
		return fmt.Sprintf("%s from %s", auth.Anonymous, acl.HostOf(r.Client.Remote))
	}
	return r.Client.Principal
}

// beforePauseChange checks that this cluster may pause and resume, and returns a view with the
// group's current pause as Before.
func (a *API) beforePauseChange(ctx context.Context, name string) (*api.PauseState, error) {
	if err := a.Kafka.Store.Barrier(ctx); err != nil {
		return nil, err
	}
	img := a.Metadata.Image()
	if err := img.Require(compat.GroupPauses); err != nil {
		return nil, err
	}
	if img.Restores() {
		return nil, web.Conflict("the cluster is being restored, with the pauses of its backup: wait for that")
	}
	if img.Follows() != "" {
		return nil, web.Conflict("this cluster is a standby, and copies the pauses of its primary: " +
			"pause or resume the group there")
	}
	v := &api.PauseState{Group: name, Before: pauseIn(img, name)}
	v.Holders = []api.Holder{}
	return v, nil
}

func pauseIn(img *metadata.Image, name string) *api.Pause {
	if p, paused := img.Pause(name); paused {
		return kafkaapi.PauseView(p)
	}
	return nil
}

// awaitStop waits until the members of a paused group have stopped, and notes in v those that have
// not. The pause is stored, so a failure to find out is no error.
func (a *API) awaitStop(ctx context.Context, r *web.Request, v *api.PauseState, wait time.Duration) {
	for deadline := time.Now().Add(wait); ; {
		now, err := a.pauseState(ctx, r, v.Group)
		if err != nil {
			v.Unknown = []string{fmt.Sprintf("cannot find out whether the members have stopped: %v", err)}
		} else {
			now.Started = v.Started
			v.Handover = now.Handover
			v.Unknown = now.Unknown
		}
		ended := !a.Metadata.Image().Paused(v.Group)
		if ended {
			v.Unknown = []string{"the pause has ended meanwhile"}
		}
		if ended || v.Stopped() || !time.Now().Before(deadline) || !clock.Sleep(ctx, clock.System{}, pauseCheckEvery) {
			return
		}
	}
}

// resumeGroup needs no coordinator if the group is paused, and the group need not exist then.
func (a *API) resumeGroup(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name := r.PathValue("group")
	v, err := a.beforePauseChange(ctx, name)
	if err != nil {
		return api.ResultView{}, err
	}
	if v.Before == nil { // a mistyped name must not look like a success
		if _, err := a.operate(ctx, name, group.Operation{}); err != nil {
			return api.ResultView{}, err
		}
	} else {
		a.prepareResume(ctx, r, v)
	}
	err = a.Kafka.Store.SetConfig(ctx, metadata.ResumeGroup(name, "a request of "+pausedBy(r)), r.DryRun)
	if !r.DryRun {
		r.Client.Audit("resume group "+web.Clip(name), err)
	}
	return api.ResultView{Pause: v}, err
}

// prepareResume notes in v the offsets that a resume changes. A failure must not keep the group
// paused.
func (a *API) prepareResume(ctx context.Context, r *web.Request, v *api.PauseState) {
	done, err := a.Groups.PrepareResume(ctx, v.Group, a.Bounds, r.DryRun)
	if err != nil {
		v.Unknown = []string{fmt.Sprintf("cannot check whether unread records were deleted during the pause: %v", err)}
	}
	img := a.Metadata.Image()
	visible := r.Describable(acl.Topic)
	place := func(p group.Position) (api.StartedPartition, bool) {
		topic := img.TopicByID(p.Partition.Topic)
		if topic == nil || !visible(topic.Name) {
			return api.StartedPartition{}, false
		}
		return api.StartedPartition{Topic: topic.Name, Partition: p.Partition.Partition, Offset: p.Offset}, true
	}
	for _, start := range done.Started {
		if p, shown := place(start); shown {
			v.Started = append(v.Started, p)
		}
	}
	for _, tp := range done.Uncommitted {
		if p, shown := place(group.Position{Partition: tp}); shown {
			v.Uncommitted = append(v.Uncommitted, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
		}
	}
	for _, o := range done.Overtaken {
		if p, shown := place(o.Position); shown {
			moved := api.OvertakenOffset{Topic: p.Topic, Partition: p.Partition, From: o.From, To: p.Offset}
			v.Overtaken = append(v.Overtaken, moved)
		}
	}
}

// getPause also serves those who may only pause the group, so that they can wait for its members.
func (a *API) getPause(r *web.Request) (any, error) {
	name := r.PathValue("group")
	if r.MayRead(acl.AlterConfigs, acl.Group, name) != nil {
		if err := r.MayRead(acl.Describe, acl.Group, name); err != nil {
			return nil, err
		}
	}
	return a.pauseState(r.Context(), r, name)
}

// pauseState returns a group's pause, and the members that have not stopped for it.
func (a *API) pauseState(ctx context.Context, r *web.Request, name string) (v api.PauseState, err error) {
	ctx, cancel := context.WithTimeout(ctx, groupsWait)
	defer cancel()
	v.Group = name
	status, err := a.operate(ctx, name, group.Operation{})
	if err != nil {
		return v, err
	}
	v.Handover = a.handoverOf(r, status)
	if v.Pause = pauseIn(a.Metadata.Image(), name); v.Pause != nil {
		v.Pause.Runs = status.Runs
	}
	if v.Type != group.ShareType {
		return v, nil
	}
	switch node, err := a.coordinatorOf(groupNames(), name); {
	case err != nil:
		return v, err
	case node == a.NodeID:
		err = a.addLocks(ctx, r, &v)
		return v, err
	case r.Forwarded():
		return v, groupNames().unavailable(name)
	default:
		err = r.Client.Get(ctx, node, "/v1/group-pauses/"+api.PathSegment(name), &v)
		return v, err
	}
}

// addLocks asks the leaders of a queue which members hold records. This node must coordinate it.
func (a *API) addLocks(ctx context.Context, r *web.Request, v *api.PauseState) error {
	g, err := a.ownGroup(ctx, v.Group)
	if err != nil {
		return err
	}
	keys := lists.Map(g.Shares, func(s group.ShareView) share.Key {
		return share.Key{Group: v.Group, Partition: kafka.TopicPartition{Topic: s.TopicID, Partition: s.Partition}}
	})
	found, img := a.ShareLeaders.Shares(ctx, keys), a.Metadata.Image()
	held := map[string][]kafka.TopicPartition{}
	unsure := map[kafka.BrokerID]bool{}
	for _, key := range keys {
		p, led := img.Partition(key.Partition), found[key]
		if p == nil || p.Leader == kafka.NoLeader { // locks end with their leader
			continue
		}
		if led == nil || v.Pause != nil && !led.Paused {
			unsure[p.Leader] = true
		}
		if led == nil || led.Window == nil {
			continue
		}
		for _, lock := range led.Window.Locks {
			if id := string(lock.Member); !slices.Contains(held[id], key.Partition) {
				held[id] = append(held[id], key.Partition)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(unsure)) {
		v.Unknown = append(v.Unknown, fmt.Sprintf("node %d has not confirmed that it delivers no records", node))
	}
	v.Holders = a.holders(r, lockHolders(&g, held))
	return nil
}

// lockHolders adds the clients to the members that hold locks. A member may have left the group.
func lockHolders(g *group.View, held map[string][]kafka.TopicPartition) []group.Holder {
	return lists.Map(slices.Sorted(maps.Keys(held)), func(id string) group.Holder {
		h := group.Holder{ID: id, Partitions: held[id]}
		if i := slices.IndexFunc(g.Members, func(m group.MemberView) bool { return m.ID == id }); i >= 0 {
			h.Client = g.Members[i].Client
			h.Host = g.Members[i].Host
		}
		return h
	})
}
