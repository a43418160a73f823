package bucketapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/recall"
	"chronik/internal/remote/restore"
	"chronik/internal/remote/standby"
	"chronik/internal/remote/tier"
	"chronik/internal/remote/undo"
)

// API serves the routes.
type API struct {
	*web.Node
	Replicas *replica.Manager
	// AwaitsRestore reports whether the node keeps Kafka clients waiting for a restore.
	AwaitsRestore func() bool

	// The following are nil without a bucket.
	Tier       *tier.Manager
	TierReader *recall.Reader
	Backups    *backup.Service
	Restores   *restore.Service
	Publisher  *publish.Publisher
	Standby    *standby.Service
}

// Feature returns the routes and the metrics.
func (a *API) Feature() web.Feature {
	return web.Feature{Metrics: a.collect, Routes: []web.Route{
		web.Read("GET /v1/tier/verify", a.verifyTier),
		web.Read("GET /v1/backups", a.getBackups).Early(),
		web.Read("GET /v1/backups/topics", a.getProtection).Early(),
		web.Read("GET /v1/region", a.getRegion).Early(),
	}}
}

// verifyPart is how long one request of GET /v1/tier/verify checks objects in the bucket. The
// client continues with further requests.
const verifyPart = 3 * time.Second

var errNoBucket = web.Errorf(http.StatusNotFound, "this node has no bucket: set its key bucket")

func (a *API) verifyTier(r *web.Request) (any, error) {
	if a.Tier == nil {
		return nil, errNoBucket
	}
	query := r.URL.Query()
	o := tier.VerifyOptions{Topic: query.Get("topic"), From: query.Get("from"), Enough: verifyPart}
	if o.Topic != "" {
		if _, err := web.FindTopic(a.Metadata.Image(), o.Topic); err != nil {
			return nil, web.WithoutCode(err)
		}
	}
	if given := query.Get("read"); given != "" {
		var err error
		if o.Read, err = strconv.ParseBool(given); err != nil {
			return nil, web.Errorf(http.StatusBadRequest, "read: want true or false")
		}
	}
	part, err := a.Tier.Verify(r.Context(), o)
	switch {
	case errors.Is(err, kafka.ErrInvalidRequest):
		return nil, web.Errorf(http.StatusBadRequest, "from: %s", *kafka.Message(err))
	case err != nil:
		return nil, web.Errorf(http.StatusBadGateway, "%v", err)
	}
	v := api.TierVerification{Node: a.NodeID, Objects: part.Objects, Bytes: part.Bytes, Next: part.Next, Findings: []api.TierFinding{}}
	for _, f := range part.Findings {
		v.Findings = append(v.Findings, api.TierFinding{Kind: string(f.Kind), Topic: f.Topic, Partition: f.Partition, Object: f.Key, Detail: f.Detail})
	}
	return v, nil
}

// getBackups lists the backups in the bucket or, with the parameter directory, plans a restore.
func (a *API) getBackups(r *web.Request) (any, error) {
	if a.Backups == nil {
		return nil, errNoBucket
	}
	if directory := r.URL.Query().Get("directory"); directory != "" {
		return a.getPlan(r, directory)
	}
	if directory := r.URL.Query().Get("owner"); directory != "" {
		return a.getOwner(r, directory)
	}
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Minute)
	defer cancel()
	o, err := a.Restores.Overview(ctx)
	if err != nil {
		return nil, web.Errorf(http.StatusBadGateway, "%v", err)
	}
	v := api.BackupsView{Bucket: o.Bucket, Directory: o.Directory, Clusters: []api.BackupView{}}
	if o.Fenced != nil {
		v.Fenced = o.Fenced.Error()
	}
	for _, s := range o.Clusters {
		e, restored := s.Source, restoreView(s.Restored)
		if restored != nil {
			restored.Saving = s.Unsaved
		}
		v.Clusters = append(v.Clusters, api.BackupView{Directory: s.Directory,
			Cluster: s.Entry.Cluster, Saved: time.UnixMilli(e.Written).UTC(), Topics: e.Topics,
			Partitions: e.Partitions, HasObjects: s.Objects, Restoring: s.Entry.Restoring != 0, Restored: restored})
	}
	return v, nil
}

// getOwner finds out whether a directory's owner runs. That writes a test object, so it needs the
// permission of a restore.
func (a *API) getOwner(r *web.Request, directory string) (any, error) {
	if err := r.MayRead(acl.AlterConfigs, acl.Cluster, acl.ClusterName); err != nil {
		return nil, err
	}
	r.ClearDeadlines()
	defer r.RestartDeadline()
	life, err := a.Backups.Knock(r.Context(), directory)
	if err != nil {
		return nil, web.Errorf(http.StatusBadGateway, "%v", err)
	}
	return api.BackupOwner{Cluster: life.Owner, Running: life.Running, LeftSeconds: life.Left.Seconds()}, nil
}

// planPart is how long a request with progress=true waits for the plan of a restore.
const planPart = 5 * time.Second

func (a *API) getPlan(r *web.Request, directory string) (any, error) {
	inParts, err := strconv.ParseBool(cmp.Or(r.URL.Query().Get("progress"), "false"))
	if err != nil {
		return nil, web.Errorf(http.StatusBadRequest, "progress: want true or false")
	}
	quick, err := strconv.ParseBool(cmp.Or(r.URL.Query().Get("quick"), "false"))
	if err != nil || quick && !inParts {
		return nil, web.Errorf(http.StatusBadRequest, "quick: want false, or true together with progress=true")
	}
	var plan *restore.Result
	var progress string
	if inParts {
		ctx, cancel := context.WithTimeout(r.Context(), planPart)
		defer cancel()
		plan, progress, err = a.Restores.AwaitPlan(ctx, directory, quick)
	} else {
		plan, err = a.Restores.Plan(r.Context(), directory)
	}
	switch {
	case err != nil:
		return nil, web.Errorf(http.StatusBadGateway, "%v", err)
	case plan == nil:
		return api.PlanProgress{Progress: progress}, nil
	}
	return restoreView(plan), nil
}

// getProtection reports, for each topic, how much of it is backed up in the bucket.
func (a *API) getProtection(r *web.Request) (any, error) {
	if a.Publisher == nil {
		return nil, errNoBucket
	}
	img := a.Metadata.Image()
	v := api.ProtectionView{Enabled: img.BacksUp(), Topics: []api.TopicProtectionView{}, KeepSeconds: img.Keep().Seconds(), Deleted: []api.DeletedTopicView{}}
	if follows := img.Follows(); follows != "" {
		v.Barred = "this cluster follows cluster " + follows + ", whose keys count"
	} else if err := a.Backups.Barred(); err != nil {
		v.Barred = err.Error()
	}
	for _, d := range undo.Restorable(img) {
		v.Deleted = append(v.Deleted, api.DeletedTopicView{
			Topic: d.Name, ID: d.Topic.String(), CutOff: d.CutOff && !d.IsEndedBackup(),
			EndedBackup: d.IsEndedBackup(),
			Deleted:     d.Since.UTC(), RestorableUntil: d.Since.Add(img.Keep()).UTC(),
		})
	}
	for _, p := range a.Publisher.Protection(r.Context()) {
		t := api.TopicProtectionView{Topic: p.Topic, State: string(p.State), Why: p.Why}
		if p.Age != publish.Unconfirmed {
			t.AgeSeconds = new(p.Age.Seconds())
		}
		v.Topics = append(v.Topics, t)
	}
	return v, nil
}

func restoreView(r *restore.Result) *api.RestoreView {
	if r == nil {
		return nil
	}
	v := &api.RestoreView{
		Directory: r.Directory, Saved: time.UnixMilli(r.Saved).UTC(), Topics: r.Topics,
		Groups: r.Groups, Records: r.Records, Lost: lostViews(r.Lost), Missing: lostViews(r.Missing), Failed: []string{},
	}
	v.Finished = api.MillisOrNull(r.Finished)
	v.Failed = append(v.Failed, r.Failed...)
	v.MissingSettings = r.MissingSettings
	v.SettingNotes = r.SettingNotes
	v.Reported, v.EmptyTopics, v.Notes = api.MillisOrNull(r.Reported), append([]string{}, r.Empty...), append([]string{}, r.Notes...)
	v.DroppedOffsets, v.Skipped, v.AbortedIn = []api.DroppedOffsetsView{}, []api.SkippedView{}, append([]string{}, r.Aborted...)
	v.Sparse = r.Sparse
	v.Doubtful = lostViews(r.Doubtful)
	for _, h := range r.Hazards {
		v.Hazards = append(v.Hazards, api.HazardView(h))
	}
	for _, d := range r.Dropped {
		v.DroppedOffsets = append(v.DroppedOffsets, api.DroppedOffsetsView{Group: string(d.Group), Topics: d.Topics})
	}
	for _, o := range r.Skipped {
		prefix := format.PartitionPrefix(r.Directory, kafka.TopicPartition{Topic: ownership.ParseTopicID(o.Topic), Partition: o.Partition})
		v.Skipped = append(v.Skipped, api.SkippedView{Topic: o.Name, Partition: o.Partition, From: o.From, To: o.To, Prefix: prefix, Reason: o.Reason})
	}
	return v
}

func lostViews(lost []restore.Lost) []api.LostView {
	views := []api.LostView{}
	for _, l := range lost {
		reported := time.UnixMilli(l.Reported).UTC()
		views = append(views, api.LostView{Topic: l.Topic, Partition: l.Partition, From: l.From, To: l.To, Reported: reported})
	}
	return views
}

func (a *API) getRegion(r *web.Request) (any, error) {
	if a.Standby == nil {
		return nil, errNoBucket
	}
	ctx, cancel := context.WithTimeout(r.Context(), web.ChangeMax)
	defer cancel()
	s, err := a.Standby.Status(ctx)
	if errors.Is(err, standby.ErrFollowsNone) {
		v := api.RegionView{Cluster: a.Metadata.Image().ClusterID(), Problems: []string{}, Partitions: []api.RegionPartitionView{}}
		if err := a.Backups.Fenced(); err != nil {
			v.Fenced = err.Error()
		}
		// Prefer the publisher's error, which also tells the operator what to do.
		if a.Publisher != nil && a.Publisher.Refusal() != nil {
			v.Fenced = a.Publisher.Refusal().Error()
		}
		if a.Publisher != nil && a.Publisher.Problem() != "" {
			v.Problems = append(v.Problems, a.Publisher.Problem())
		}
		return v, nil
	}
	if err != nil {
		return nil, web.Errorf(http.StatusServiceUnavailable, "%v", err)
	}
	v := api.RegionView{Follows: s.Follows, Cluster: s.Cluster, Saved: api.MillisOrNull(s.Saved), Promotes: s.Promotes != "",
		Published: s.Published, Unread: s.Unread, LagBytes: s.Behind, Problems: append([]string{}, s.Problems...),
		Partitions: []api.RegionPartitionView{}, Progress: s.Progress}
	v.Restores = a.Metadata.Image().Restores()
	v.Stalled = s.Stalled
	v.MissingSettings = s.MissingSettings
	v.Problems = append(v.Problems, s.MissingSettings...)
	if s.AboveLevel != "" {
		v.NeedsLevel = &api.NeededLevelView{Level: int32(s.NeededLevel), Why: s.AboveLevel}
		v.Problems = append(v.Problems, s.AboveLevel+"; run `chronik cluster upgrade` here")
	}
	if s.Published && s.Applied > 0 {
		v.LagSeconds = new(api.LagSeconds(a.Now(), s.Applied))
	}
	for _, k := range s.Kept {
		v.Kept = append(v.Kept, api.KeptTopicView{Topic: k.Topic, LastRecord: api.MillisOrNull(k.Last)})
	}
	for _, b := range s.Behinds {
		v.LagRecords += b.Missing()
		v.Partitions = append(v.Partitions, api.RegionPartitionView{Topic: b.Topic,
			Partition: b.Partition, End: b.End, KnownEnd: b.Known, Reported: api.MillisOrNull(b.Reported),
			Missing: b.Missing(), Waits: b.Waits, Differs: b.Differs, Unaccepted: b.Unaccepted})
	}
	return v, nil
}

// CheckHealth adds the failures of the services that use the bucket.
func (a *API) CheckHealth(_ *web.Request, b *health.Builder) {
	a.checkErasure(b)
	if a.Restores != nil && a.AwaitsRestore() {
		b.Add(health.Finding{Kind: &health.AwaitsRestore, Why: "it was started with restore.await=true"})
	}
	if a.Tier != nil {
		for _, p := range a.Replicas.Partitions() {
			if s, ok := a.Tier.Status(p.ID()); ok && s.Err != nil {
				// Set AtLeast, because the failures may have begun under an earlier leader.
				b.Add(health.Finding{Kind: &health.Uploads, Topic: p.Topic(), Partition: p.ID().Partition, Since: s.Since, AtLeast: true, Why: s.Err.Error()})
			}
		}
	}
	if a.Backups != nil && a.Backups.Problem() == nil { // otherwise BucketProblems already reports the cause
		if since, err := a.Backups.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Backups, Since: since, AtLeast: true, Why: err.Error()})
		}
	}
	if a.Publisher != nil {
		if err := a.Publisher.Refusal(); err != nil {
			b.Add(health.Finding{Kind: &health.Replaced, Why: err.Error()})
		} else if err := a.Publisher.Failure(); err != nil {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot publish: " + err.Error()})
		}
	}
	if a.Standby != nil && a.Metadata.Image().Follows() != "" {
		if s := a.Standby.Local(); s.Error != "" || s.Gap != "" {
			b.Add(health.Finding{Kind: &health.Region, Why: "cannot follow: " + cmp.Or(s.Error, s.Gap)})
		}
		for _, p := range a.Standby.Stuck() {
			b.Add(health.Finding{ // the wait may have begun under an earlier leader
				Kind: &health.StandbyStuck, Topic: p.Topic, Partition: p.Partition,
				Since: p.Since, AtLeast: true, Why: p.Why,
			})
		}
		settings, aboveLevel := a.Standby.Lacks()
		if aboveLevel != "" {
			b.Add(health.Finding{Kind: &health.StandbyLevel, Why: aboveLevel})
		}
		for _, missing := range settings {
			b.Add(health.Finding{Kind: &health.StandbySettings, Why: missing})
		}
	}
}

// Explain adds to a partition's explanation its state in the bucket, and whether it waits for
// uploads, the standby or the publisher.
func (a *API) Explain(r *web.Request, e *api.Explanation, img *metadata.Image, t *metadata.Topic, p *metadata.Partition) {
	id := t.TopicPartition(p.Index)
	if img.Mirrors(t) && a.Standby != nil {
		explainStandby(r, e, a.Standby.Waits(id))
	}
	a.explainStorage(r, e, id)
	a.explainPublisher(r, e, t)
}

// explainStorage adds the partition's state in the bucket, and the reason if uploads fail.
func (a *API) explainStorage(r *web.Request, e *api.Explanation, id kafka.TopicPartition) {
	if e.Live == nil {
		return
	}
	p, err := a.Replicas.Partition(id)
	if err != nil {
		return
	}
	d, ok := a.Tier.Describe(p)
	if !ok {
		return
	}
	e.Live.Storage = (*api.Description)(&d)
	if d.Failing {
		d.Waits = r.ShownFailure(d.Waits)
		e.WaitsFor = append(e.WaitsFor, "segments are not uploaded to the bucket, and stay on the nodes' disks: "+d.Waits)
	}
}

// explainStandby adds why a partition does not get the next records of the followed cluster.
func explainStandby(r *web.Request, e *api.Explanation, waits []string) {
	for _, why := range waits {
		e.WaitsFor = append(e.WaitsFor, "the next records of the followed cluster are not copied yet: "+r.ShownFailure(why))
	}
}

// explainPublisher adds why clients cannot write to a topic that another region has taken over.
func (a *API) explainPublisher(r *web.Request, e *api.Explanation, t *metadata.Topic) {
	if a.Publisher == nil || !t.Tiered() && !a.Metadata.Image().Copies(t) {
		return
	}
	if err := a.Publisher.Refusal(); err != nil {
		e.WaitsFor = append(e.WaitsFor, "clients cannot write: "+r.ShownFailure(err.Error()))
	} else if err := a.Publisher.Failure(); err != nil {
		e.Notes = append(e.Notes, "its new records are not published for the backup or a second region: "+r.ShownFailure(err.Error()))
	}
}
