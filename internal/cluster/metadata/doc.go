// Package metadata defines the cluster's metadata: the records of the metadata WAL
// (metadatapb/metadata.proto), the immutable [Image] that they lead to, the events of the [Bus],
// and the [Store] that request handlers use. Package controller decides and commits the records.
//
//   - A published Image never changes. Versions share structure (tree/, vector.go), so that the
//     cost of a change does not depend on the size of the cluster.
//   - Applying a record cannot fail and depends only on the image and the record: at equal offsets,
//     images are equal byte for byte in their snapshot form.
//   - A subscriber reads batches of events by offset, in order. A subscriber that lags too far
//     receives the difference of two images instead.
//
// Start reading at store.go, then image.go, apply.go and bus.go.
package metadata

//go:generate ../../../scripts/proto.sh
