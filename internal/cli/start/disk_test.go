package start

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

func configOf(t *testing.T, set string) *config.Config {
	t.Helper()
	cfg, err := config.Load(config.Sources{Set: strings.Fields(set)})
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

func TestFitDisk(t *testing.T) {
	for _, row := range []struct {
		size      int64
		set, file string
		want      string
	}{
		{64 << 20, "", "", ""},
		{4 << 20, "", "", "needs 6"},
		{8 << 20, "", "", ""},
		{4 << 20, "disk.free.min.bytes=0", "", ""},
		{4 << 20, "", "/new/data/node", ""}, // a node with data starts on a full disk
	} {
		disk := vfstest.NewMem(row.size)
		if row.file != "" {
			if disk.MkdirAll("/new/data") != nil || vfs.ReplaceFile(disk, row.file, nil) != nil {
				t.Fatal("cannot write", row.file)
			}
		}
		cfg, err := fitDisk(configOf(t, "data=/new/data "+row.set), disk)
		switch {
		case row.want != "" && (err == nil || !strings.Contains(err.Error(), row.want)):
			t.Errorf("%+v: %v", row, err)
		case row.want == "" && (err != nil || cfg.FreeSpaceReserveBytes > row.size/4):
			t.Errorf("%+v is refused, or keeps too much free: %v", row, err)
		}
	}
}

func TestUnusedVolumes(t *testing.T) {
	root := t.TempDir()
	var volumes []string
	for _, name := range []string{"bucket/", "certs/ca.crt", "empty/lost+found/",
		"file", "kafka/logs-1/meta.properties", "wal/"} {
		dir, file := filepath.Split(root + "/" + name)
		if os.MkdirAll(dir, 0o700) != nil || file != "" && os.WriteFile(dir+file, nil, 0o600) != nil {
			t.Fatal("cannot create", name)
		}
		volume, _, _ := strings.Cut(name, "/")
		volumes = append(volumes, root+"/"+volume)
	}
	cfg := configOf(t, "wal.dir="+root+"/wal bucket=file://"+root+"/bucket/a")
	got := unusedVolumes(cfg, append(volumes, "/tmp", "/dev/mqueue"))
	if want := []string{root + "/empty", root + "/kafka"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
