package ownership

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
)

// Each running node writes a report (backup.Report) at an interval. Its key has the node's ID and
// the time, and so shows that the node uses the bucket.

const (
	reportsElement = "/nodes/"
	reportSuffix   = ".json.gz"
)

// NodePrefix returns the key prefix of a node's reports.
func NodePrefix(directory string, node kafka.BrokerID) string {
	return fmt.Sprintf("%s%s%010d/", directory, reportsElement, node)
}

// IsReport distinguishes the key of a report from the key of a foreign object in the same
// directory.
func IsReport(key string) bool {
	written, ok := strings.CutSuffix(key[strings.LastIndexByte(key, '/')+1:], reportSuffix)
	return ok && len(written) == 20 && strings.Trim(written, "0123456789") == ""
}

// ListReports returns the keys of all reports, by node and then by time.
func ListReports(ctx context.Context, b bucket.Bucket, directory string) (keys []string, err error) {
	for o, err := range b.List(ctx, directory+reportsElement, "") {
		if err != nil {
			return nil, err
		}
		if IsReport(o.Key) {
			keys = append(keys, o.Key)
		}
	}
	return keys, nil
}

// ReportKey returns the key of a report; written is in milliseconds since 1970.
func ReportKey(directory string, node kafka.BrokerID, written int64) string {
	return fmt.Sprintf("%s%020d%s", NodePrefix(directory, node), written, reportSuffix)
}

// ReportTime returns the time in a key that IsReport accepts.
func ReportTime(key string) (int64, error) {
	return strconv.ParseInt(strings.TrimSuffix(key[strings.LastIndexByte(key, '/')+1:], reportSuffix), 10, 64)
}
