// Package pair sends the same requests, each in a given version, to two servers and compares the
// responses field by field: Apache Kafka and chronik, or franz-go's kfake and chronik.
//
// Fields that always differ (addresses, texts, random IDs) are replaced or removed. Any other
// difference must be in a table with its reason, and rows of the table that do not occur are
// errors, too. Start reading at side.go.
package pair
