package nodes

import (
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// A client has registered a schema in the new cluster before the restore. The restored records
// would be decoded with that schema.
func TestRestoreRefusesOtherSchemas(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		const order = `{"id":7,"item":"tea"}`
		bucket := t.TempDir()
		lost, addr := harness.StartWithBucket(t, bucket, "--schemas", "127.0.0.1:0")
		harness.InSchemaFiles(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create orders -p 1 -c remote.storage.enable=true"},
			{Stdin: order, Args: "produce orders --schema v1.avsc"},
			{Args: "tier flush orders"},
		})
		testkit.Eventually(t, "a copy with the schema", func() bool {
			copies, _ := filepath.Glob(bucket + "/*/schemas/*0001-" + strings.Repeat("?", 32))
			return len(copies) > 0
		})
		lost.Stop(t)

		_, addr = harness.StartWithBucket(t, bucket, "--schemas", "127.0.0.1:0")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "schema register early-value event.json", Want: "with the ID 1\n"},
			{Args: "restore --dry-run", Code: 1, Want: "failed: schemas: this cluster has given the IDs"},
			{Args: "restore", Code: 1, Want: "nothing was restored:\nschemas: this cluster has given the IDs"},
			{Args: "topic alter _schemas -c chronik.schemas=false"},
			{Args: "restore", Code: 1, Want: "a topic _schemas that is not the built-in registry's"},
			{Args: "topic delete _schemas"},

			// The same schema with the same ID is not in the way.
			{Args: "schema register orders-value v1.avsc", Want: "with the ID 1\n"},
			{Args: "restore", Want: "1 topic with 1 record"},
			{Args: "consume orders --from start", Want: "=" + order + "\n"},
		})
	})
}
