package region

import (
	"bytes"
	"strings"
	"testing"

	"chronik/internal/node/http/api"
)

func TestRegionLag(t *testing.T) {
	var out bytes.Buffer
	if err := printRegion(&out, &api.RegionView{Follows: "a", Cluster: "a", LagSeconds: new(2.5), LagBytes: 100}); err != nil || !strings.Contains(out.String(), "lag       2.5 s, 100 B\n") {
		t.Errorf("%v\n%s", err, &out)
	}
}
