package cli

import (
	"strings"
	"testing"

	"chronik/internal/node/admin"
	"chronik/internal/remote/backup"
)

func TestChooseBackup(t *testing.T) {
	own, empty := admin.BackupView{Directory: "own", Topics: 3}, admin.BackupView{Directory: "empty"}
	lost, other := admin.BackupView{Directory: "lost", Cluster: "successor", Topics: 1}, admin.BackupView{Directory: "other", Topics: 1}
	begun := admin.BackupView{Directory: "own", Topics: 3, Restored: &admin.RestoreView{}}
	for _, tc := range []struct {
		clusters []admin.BackupView
		args     []string
		want     string // or what the error contains
	}{
		{[]admin.BackupView{own, empty, lost}, nil, "lost"},
		{[]admin.BackupView{own, lost, other}, nil, "several clusters; name one:\n  lost"},
		{[]admin.BackupView{own, lost, other}, []string{"other"}, "other"},
		{[]admin.BackupView{own, lost, other}, []string{"successor"}, "lost"},
		{[]admin.BackupView{own, lost}, []string{"nothing"}, `no backup of a cluster "nothing"`},
		{[]admin.BackupView{own, lost}, []string{"s3://b/p/"}, "lost"},
		{[]admin.BackupView{own, lost, other}, []string{"s3://b/p", "other"}, "other"},
		{[]admin.BackupView{own, lost}, []string{"s3://b"}, "--set bucket=s3://b"},
		{[]admin.BackupView{own, lost}, []string{"b", "lost"}, `"b" is not the URL of a bucket`},
		{[]admin.BackupView{own, empty}, nil, "no backup of another cluster"},
		{[]admin.BackupView{lost, begun, other}, nil, "own"},
	} {
		got, err := chooseBackup(&admin.BackupsView{Bucket: "s3://b/p", Directory: "own", Clusters: tc.clusters}, tc.args)
		if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && got.Directory != tc.want {
			t.Errorf("%v of %+v: %+v, %v, want %s", tc.args, tc.clusters, got, err, tc.want)
		}
	}
	replaced := &admin.BackupsView{Directory: "own", Fenced: backup.ErrFenced.Error(), Clusters: []admin.BackupView{begun}}
	if _, err := chooseBackup(replaced, nil); err == nil || !strings.Contains(err.Error(), "empty data directories") {
		t.Errorf("in a cluster that was replaced: %v", err)
	}
}
