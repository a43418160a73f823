// Package fake compares chronik with franz-go's kfake in every test run, without Java, with the
// requests of admin, data, groups and shares. kfake differs from Apache Kafka in places;
// `make oracle` compares the same requests with Apache Kafka. known_test.go lists these
// differences.
package fake
