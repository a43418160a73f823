// Package oracle compares chronik with other brokers. The packages below send the same requests to
// both and compare the responses field by field: franz-go's kfake in every test run (fake), Apache
// Kafka with CHRONIK_ORACLE=1 (`make oracle`; the other packages).
//
// The Known lists of these packages contain the accepted differences with their reasons;
// docs/reference/compatibility.md is generated from them. Start reading at pair.
package oracle
