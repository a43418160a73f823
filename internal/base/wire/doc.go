// Package wire handles Kafka frames: it reads them into pooled buffers under a memory limit, parses
// request headers, checks the structure of requests before kmsg decodes them, and encodes
// responses, including those with sections of files.
//
// Start reading at frame.go and guard.go.
package wire
