// Package demo runs the example data of `chronik dev --demo`: the services of a small shop, as
// ordinary Kafka clients.
//
//	storefront ─► shop.orders (JSON) ─► billing, in transactions ─► shop.payments (Avro)
//	    │                                   ─► shipping ─► shop.shipments (Protobuf), shop.stock
//	    ├───────► shop.emails (JSON) ─► mailer, a queue with delays ─► dlq.shop.emails
//	    └───────► shop.clicks (JSON) ─► analytics, which is too slow
//
// The package keeps no state outside of the cluster, so a second run continues the first. Start
// reading at [Shop.Run].
package demo
