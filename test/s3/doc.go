// Package s3 runs S3-compatible servers for tests: versitygw, SeaweedFS and MinIO, on free loopback
// ports. scripts/clients.sh installs them. zones.go has clusters that replicate through such a
// server. Start reading at server.go.
package s3
