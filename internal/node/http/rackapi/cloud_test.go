package rackapi

import (
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
)

func TestCloudOf(t *testing.T) {
	for _, test := range []struct {
		racks, bucket, endpoint string
		want                    api.Cloud
	}{
		{"us-east-1a use1-az2", "", "", api.AWS},
		{"europe-west4-a europe-west4-b", "s3://history", "", api.Google},
		{"eastus2-1 germanywestcentral-2", "", "", api.Azure},
		{"rack-1 rack-2", "", "", ""},
		{"east-1 west-1", "s3://history", "https://minio.test", ""},
		{"a b", "s3://history", "", api.AWS},
		{"a b", "s3://history", "https://storage.googleapis.com", api.Google},
		{"1 2", "abfss://history@acme.dfs.core.windows.net", "", api.Azure},
	} {
		c := &config.Config{}
		c.Bucket = test.bucket
		c.Store.Endpoint = test.endpoint
		if got := cloudOf(strings.Fields(test.racks), c); got != test.want {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}

func TestFreeTrafficNeedsNoBucket(t *testing.T) {
	topic := &api.TopicRacks{Traffic: api.RackTraffic{Replication: 1e7, Producers: 1e7, ViaBucket: 1e7}}
	advice := (&API{}).advice(nil, api.Azure, topic)
	if len(advice) != 1 || !strings.Contains(advice[0], "via=network") {
		t.Errorf("advice %q", advice)
	}
}
