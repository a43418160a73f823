package bucketapi

import (
	"strings"
	"testing"

	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

func TestExplainShowsErrorsOfBucketOnlyWithRight(t *testing.T) {
	const failure = "get s3://private/object: access denied"
	for describes, want := range map[bool]string{true: failure, false: "the cause is shown with the permission DESCRIBE"} {
		var e api.Explanation
		explainStandby(&web.Request{DescribesCluster: describes}, &e, []string{failure})
		if len(e.WaitsFor) != 1 || !strings.Contains(e.WaitsFor[0], "not copied yet: "+want) {
			t.Errorf("waits for %q, want %q", e.WaitsFor, want)
		}
	}
}
