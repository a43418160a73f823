package config

import (
	"strings"
	"testing"
)

func TestBucket(t *testing.T) {
	for _, tc := range []struct{ settings, want string }{
		{"bucket=s3://history/chronik", ""},
		{"bucket=s3://history bucket.endpoint=http://10.0.0.1:9000 bucket.credentials=instance bucket.region=eu-west-1 bucket.ca=/ca.pem", ""},
		{"bucket=file:///mnt/100%/chronik", ""},
		{"bucket=", ""},
		{"bucket=history", "want s3://NAME/PREFIX or file:///DIRECTORY"},
		{"bucket=file://history", "absolute path"},
		{"bucket=file:///", "absolute path"},
		{"bucket=s3:///prefix", "not the name of a bucket"},
		{"bucket=s3://history/a//b", "empty element"},
		{"bucket=s3://history/../b", "one that is . or .. only"},
		{"bucket=s3://history/" + strings.Repeat("x", 121), "121 bytes, limit 120"},
		{"bucket=s3://key:secret@history", "bucket.credentials"},
		{"bucket=s3://history bucket.endpoint=10.0.0.1:9000", "want https://host or http://host:port"},
		{"bucket=s3://history bucket.endpoint=https://user:secret@host", "want https://host or http://host:port"},
		{"bucket=s3://history bucket.endpoint=https://host/path", "without a path"},
		{"bucket=file:///history bucket.endpoint=https://host", "need a bucket in an S3-compatible store"},
		{"bucket.region=eu-west-1", "need a bucket in an S3-compatible store"},
		{"bucket=s3://history bucket.credentials=anything", "not one of file, instance"},
	} {
		settings := map[string]Setting{}
		for _, s := range strings.Fields(tc.settings) {
			name, value, _ := strings.Cut(s, "=")
			settings[name] = Setting{Value: value, Place: "--set"}
		}
		_, err := New(settings)
		if tc.want == "" && err != nil || tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: %v, want %q", tc.settings, err, tc.want)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: the error has a secret: %v", tc.settings, err)
		}
	}
}

func TestParseBucket(t *testing.T) {
	for _, tc := range []struct{ url, name, location string }{
		{"s3://history", "history", ""},
		{"s3://history/", "history", ""},
		{"s3://history/a/b/", "history", "a/b"},
		{"file:///mnt/nas/", "", "/mnt/nas"},
	} {
		if name, location, err := ParseBucket(tc.url); name != tc.name || location != tc.location || err != nil {
			t.Errorf("%s: %q, %q, %v", tc.url, name, location, err)
		}
	}
}
