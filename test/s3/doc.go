// Package s3 runs S3-compatible servers for tests: versitygw, SeaweedFS and MinIO, on free loopback
// ports. scripts/clients.sh installs them. Start reading at server.go.
package s3
