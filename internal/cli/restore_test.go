package cli

import (
	"strings"
	"testing"

	"chronik/internal/node/httpapi"
	"chronik/internal/remote/backup"
)

func TestChooseBackup(t *testing.T) {
	own, empty := httpapi.BackupView{Directory: "own", Topics: 3}, httpapi.BackupView{Directory: "empty"}
	lost, other := httpapi.BackupView{Directory: "lost", Cluster: "successor", Topics: 1}, httpapi.BackupView{Directory: "other", Topics: 1}
	begun := httpapi.BackupView{Directory: "own", Topics: 3, Restored: &httpapi.RestoreView{}}
	for _, tc := range []struct {
		clusters []httpapi.BackupView
		args     []string
		want     string // or what the error contains
	}{
		{[]httpapi.BackupView{own, empty, lost}, nil, "lost"},
		{[]httpapi.BackupView{own, lost, other}, nil, "several clusters; name one:\n  lost"},
		{[]httpapi.BackupView{own, lost, other}, []string{"other"}, "other"},
		{[]httpapi.BackupView{own, lost, other}, []string{"successor"}, "lost"},
		{[]httpapi.BackupView{own, lost}, []string{"nothing"}, `no backup of a cluster "nothing"`},
		{[]httpapi.BackupView{own, lost}, []string{"s3://b/p/"}, "lost"},
		{[]httpapi.BackupView{own, lost, other}, []string{"s3://b/p", "other"}, "other"},
		{[]httpapi.BackupView{own, lost}, []string{"s3://b"}, "--set bucket=s3://b"},
		{[]httpapi.BackupView{own, lost}, []string{"b", "lost"}, `"b" is not the URL of a bucket`},
		{[]httpapi.BackupView{own, empty}, nil, "no backup of another cluster"},
		{[]httpapi.BackupView{lost, begun, other}, nil, "own"},
	} {
		got, err := chooseBackup(&httpapi.BackupsView{Bucket: "s3://b/p", Directory: "own", Clusters: tc.clusters}, tc.args)
		if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && got.Directory != tc.want {
			t.Errorf("%v of %+v: %+v, %v, want %s", tc.args, tc.clusters, got, err, tc.want)
		}
	}
	replaced := &httpapi.BackupsView{Directory: "own", Fenced: backup.ErrFenced.Error(), Clusters: []httpapi.BackupView{begun}}
	if _, err := chooseBackup(replaced, nil); err == nil || !strings.Contains(err.Error(), "empty data directories") {
		t.Errorf("in a cluster that was replaced: %v", err)
	}
}
