package config

import (
	"errors"
	"strconv"
	"strings"
	"time"
)

// AuditKey is the key with which clients request an audit of a broker's replicas.
const AuditKey = "broker.audit"

// AuditRequest returns the value of AuditKey for an audit of one topic, or of all if topic is "".
func AuditRequest(at time.Time, topic string) string {
	value := strconv.FormatInt(at.UnixMilli(), 10)
	if topic != "" {
		value += "/" + topic
	}
	return value
}

// ParseAuditRequest returns the arguments of AuditRequest.
func ParseAuditRequest(value string) (at time.Time, topic string, err error) {
	millis, topic, named := strings.Cut(value, "/")
	n, err := strconv.ParseInt(millis, 10, 64)
	if err != nil || n < 0 || named && topic == "" {
		return time.Time{}, "", errors.New("want TIME or TIME/TOPIC, with the time in milliseconds since 1970")
	}
	return time.UnixMilli(n), topic, nil
}
