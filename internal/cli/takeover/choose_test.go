package takeover

import (
	"strings"
	"testing"

	"chronik/internal/node/http/api"
	"chronik/internal/remote/ownership"
)

func TestChooseBackup(t *testing.T) {
	own, empty := api.BackupView{Directory: "own", Topics: 3}, api.BackupView{Directory: "empty"}
	lost, other := api.BackupView{Directory: "lost", Cluster: "successor", Topics: 1}, api.BackupView{Directory: "other", Topics: 1}
	begun := api.BackupView{Directory: "own", Topics: 3, Restored: &api.RestoreView{}}
	for _, tc := range []struct {
		clusters []api.BackupView
		args     []string
		want     string // or what the error contains
	}{
		{[]api.BackupView{own, empty, lost}, nil, "lost"},
		{[]api.BackupView{own, lost, other}, nil, "several clusters; name one:\n  lost"},
		{[]api.BackupView{own, lost, other}, []string{"other"}, "other"},
		{[]api.BackupView{own, lost, other}, []string{"successor"}, "lost"},
		{[]api.BackupView{own, lost}, []string{"nothing"}, `no backup of a cluster "nothing"`},
		{[]api.BackupView{own, lost}, []string{"s3://b/p/"}, "lost"},
		{[]api.BackupView{own, lost, other}, []string{"s3://b/p", "other"}, "other"},
		{[]api.BackupView{own, lost}, []string{"s3://b"}, "--set bucket=s3://b"},
		{[]api.BackupView{own, lost}, []string{"b", "lost"}, `"b" is not the URL of a bucket`},
		{[]api.BackupView{own, empty}, nil, "no backup of another cluster"},
		{[]api.BackupView{lost, begun, other}, nil, "own"},
	} {
		got, err := Choose(&api.BackupsView{Bucket: "s3://b/p", Directory: "own", Clusters: tc.clusters}, tc.args)
		if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && got.Directory != tc.want {
			t.Errorf("%v of %+v: %+v, %v, want %s", tc.args, tc.clusters, got, err, tc.want)
		}
	}
	replaced := &api.BackupsView{Directory: "own", Fenced: ownership.ErrFenced.Error(), Clusters: []api.BackupView{begun}}
	if _, err := Choose(replaced, nil); err == nil || !strings.Contains(err.Error(), "of these nodes aside") {
		t.Errorf("in a cluster that was replaced: %v", err)
	}
}
