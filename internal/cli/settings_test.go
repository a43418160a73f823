package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestEmptyingAndKeysOfNodes(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := oldAndNew(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster config -c log.retention.ms=1d --dry-run", Want: "this deletes about 6 of 8 records now (420 B)"},
			{Args: "cluster config --json", Want: "=[]\n"},
			{Args: "cluster config 1 -c log.retention.ms=30d", Want: "=altered node 1\n"},
			{Args: "cluster config 1 --json", Want: `"value": "2592000000"`},
			{Args: "cluster config 1", Want: "at the start"},
			{Args: "cluster config --delete-config http", Code: 2, Want: "cannot be changed while"},
			{Args: "topic empty t --dry-run", Want: "8 of 8 records now (560 B)"},
			{Args: "topic empty t", Want: "8 of 8 records now (560 B)"},
			{Args: "topic empty t --dry-run", Want: "deletes no records"},
		})
	})
}

func TestPreviewsOfCompaction(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const dry, silent = "topic alter t --dry-run -c ", "=t can be altered; nothing was changed\n"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create t -c cleanup.policy=compact"},
			{Stdin: "a:1\nb:1\nc:1\n", Args: "produce t -K :"},
		})
		time.Sleep(time.Second)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: dry + "max.compaction.lag.ms=7", Want: silent},
			{Args: dry + "delete.retention.ms=7", Want: "this deletes no records now"},
			{Stdin: "a:2\n", Args: "produce t -K :"},
			{Args: "delete-key t b"},
			{Args: dry + "max.compaction.lag.ms=7d", Want: silent},
			{Args: dry + "max.compaction.lag.ms=7", Want: "keeps the last value of each key\nthis deletes up to 2 of 5 records now"},
			{Args: dry + "min.cleanable.dirty.ratio=0.1", Want: "up to 2 of 5 records now"},
			{Args: dry + "delete.retention.ms=7", Want: "up to 1 of 5 records now"},
			{Args: "cluster config -c log.cleaner.max.compaction.lag.ms=7 --dry-run", Want: "keeps the last value of each key"},
			{Stdin: "topics: {t: {config: {max.compaction.lag.ms: 7}}}", Args: "apply -", Code: 1, Want: "! this deletes up to 2 of 5"},
			{Stdin: "topics: {t: {config: {max.compaction.lag.ms: 7d}}}", Args: "apply -", Want: "applied"},
		})
	})
}

func TestPreviewsOfBackups(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir())
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "backup on"},
			{Stdin: "a\n", Args: "produce orders"},
			{Args: "topic alter orders -c chronik.backup=false --dry-run", Want: "which deletes the topic's backup"},
			{Args: "topic delete orders"},
		})
		time.Sleep(time.Second)
		const dry = "cluster config --dry-run "
		harness.RunSteps(t, addr, []harness.Step{
			{Args: dry + "-c backup.keep.ms=7", Want: "more than 7 ms ago, so that they can no longer be restored\nchronik: these deleted topics are erased now: orders"},
			{Args: dry + "--delete-config backup.keep.ms", Want: "erased now: orders"},
			{Args: dry + "-c backup.keep.ms=1h", Want: "restored\nchronik: this deletes from the bucket"},
			{Args: dry + "-c backup.enable=false", Want: "deletes the backups of all topics"},
		})
		web := harness.HTTPClientOf(t, harness.Connect(t, addr))
		for setting, want := range map[string]string{`"backup.keep.ms": "7"`: "orders", `"group.max.idle.ms": "7"`: "offsets", `"backup.keep.ms": "7d"`: ""} {
			result, err := web.Change(t.Context(), http.MethodPatch, "/v1/cluster/config?dry_run=true", json.RawMessage(`{"config": {`+setting+`}}`))
			if err != nil || result.Loss.Deletes() != (want != "") || !strings.Contains(fmt.Sprint(result.Loss), want) {
				t.Errorf("%s: %+v, %v", setting, result.Loss, err)
			}
		}
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "a\n", Args: "produce emptied"},
			{Stdin: "a\n", Args: "produce whole"},
			{Args: "topic empty emptied"},
			{Args: dry + "-c backup.keep.ms=7", Want: "which were emptied or have expired: emptied\n"},
			{Args: "backup off", Want: "they lose their undo"},
			{Args: "backup off", Want: "standby clusters keep their copy"},
		})
	})
}

func TestLevelAndExampleOfASchema(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--schemas", "127.0.0.1:0")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `syntax = "proto3"; message M { string s = 1; }`, Args: "schema register t-value - --type protobuf", Want: "registered"},
			{Args: "schema example t-value", Want: `={"s":"text"}` + "\n"},
			{Args: "schema level t-value none --dry-run", Want: "nothing was changed"},
			{Args: "schema level t-value", Want: "=BACKWARD\n"},
			{Args: "schema level t-value full", Want: "=FULL\n"},
			{Args: "schema level t-value inherit", Want: "=BACKWARD\n"},
			{Args: "schema level t-valeu full", Code: 1, Want: "t-valeu"},
		})
	})
}
