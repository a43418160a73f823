package httpapi

import (
	"context"
	"net/http"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/format"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/undo"
)

// getBackups lists the backups in the bucket or, with the parameter directory, plans a restore.
func getBackups(c *Components, r *http.Request) (any, int, error) {
	if c.Backups == nil {
		return nil, http.StatusNotFound, errNoBucket
	}
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Minute) // a plan lists the objects of all partitions
	defer cancel()
	if directory := r.URL.Query().Get("directory"); directory != "" {
		plan, err := c.Backups.Plan(ctx, directory)
		if err != nil {
			return nil, http.StatusBadGateway, err
		}
		return restoreView(plan), http.StatusOK, nil
	}
	o, err := c.Backups.Overview(ctx)
	if err != nil {
		return nil, http.StatusBadGateway, err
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
	return v, http.StatusOK, nil
}

// getProtection says how far each topic is in the bucket.
func getProtection(c *Components, r *http.Request) (any, int, error) {
	if c.Publisher == nil {
		return nil, http.StatusNotFound, errNoBucket
	}
	img := c.Metadata.Image()
	v := api.ProtectionView{Enabled: img.BacksUp(), Topics: []api.TopicProtectionView{}, KeepSeconds: img.Keep().Seconds(), Deleted: []api.DeletedTopicView{}}
	if follows := img.Follows(); follows != "" {
		v.Barred = "this cluster follows cluster " + follows + ", whose keys count"
	} else if err := c.Backups.Barred(); err != nil {
		v.Barred = err.Error()
	}
	for _, d := range undo.Kept(img) {
		v.Deleted = append(v.Deleted, api.DeletedTopicView{Topic: d.Name, ID: d.Topic.String(), Deleted: d.Since.UTC(), KeptUntil: d.Since.Add(img.Keep()).UTC()})
	}
	for _, p := range c.Publisher.Protection(r.Context()) {
		t := api.TopicProtectionView{Topic: p.Topic, State: string(p.State), Why: p.Why}
		if p.Age != publish.Unconfirmed {
			t.AgeSeconds = new(p.Age.Seconds())
		}
		v.Topics = append(v.Topics, t)
	}
	return v, http.StatusOK, nil
}

func restoreView(r *backup.Result) *api.RestoreView {
	if r == nil {
		return nil
	}
	v := &api.RestoreView{
		Directory: r.Directory, Saved: time.UnixMilli(r.Saved).UTC(), Topics: r.Topics,
		Groups: r.Groups, Records: r.Records, Lost: []api.LostView{}, Failed: []string{},
	}
	v.Finished = millisOrNull(r.Finished)
	for _, l := range r.Lost {
		v.Lost = append(v.Lost, api.LostView{Topic: l.Topic, Partition: l.Partition, From: l.From, To: l.To, Reported: time.UnixMilli(l.Reported).UTC()})
	}
	v.Failed = append(v.Failed, r.Failed...)
	v.Reported, v.EmptyTopics, v.Notes = millisOrNull(r.Reported), append([]string{}, r.Empty...), append([]string{}, r.Notes...)
	v.DroppedOffsets, v.Skipped, v.AbortedIn = []api.DroppedOffsetsView{}, []api.SkippedView{}, append([]string{}, r.Aborted...)
	for _, d := range r.Dropped {
		v.DroppedOffsets = append(v.DroppedOffsets, api.DroppedOffsetsView{Group: string(d.Group), Topics: d.Topics})
	}
	for _, o := range r.Skipped {
		prefix := format.PartitionPrefix(r.Directory, kafka.TopicPartition{Topic: backup.ParseTopicID(o.Topic), Partition: o.Partition})
		v.Skipped = append(v.Skipped, api.SkippedView{Topic: o.Name, Partition: o.Partition, From: o.From, To: o.To, Prefix: prefix, Reason: o.Reason})
	}
	return v
}
