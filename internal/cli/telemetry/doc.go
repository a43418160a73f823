// Package telemetry is `chronik telemetry`, which manages subscriptions to the metrics of clients.
package telemetry
