// Package node holds the running server. A produce request passes kafka/listener, then
// kafka/kafkaapi, which appends to a replica of the wing cluster.
//
// The folder kafka serves Kafka's protocol:
//
//   - listener, kafkaapi: connections of Kafka clients; a handler for each API
//   - quota, intake: limits of clients; how much an overloaded node takes from producers
//   - delegation: creates, renews and removes delegation tokens
//
// The folder http serves the HTTP port:
//
//   - web: the server, with logins, permissions and limits
//   - api, openapi: the bodies of /v1, and a client; the document that describes them
//   - clusterapi, moveapi, topicapi, accessapi, groupapi, clientapi, subjectapi, recordapi,
//     linkapi, bucketapi, rackapi, tableapi: the routes and metrics of one feature each
//   - diagnosis: health and explanations
//   - nodes: only tests, with whole nodes
//   - console: the web console, a client of /v1
//   - signon: the console's client of an OpenID Connect provider
//   - restproxy: the routes of Confluent's REST Proxy
//   - schemaapi: the REST API of the schema registry
//
// The folder observe records what happens, for both ports:
//
//   - lag: the lag of groups, in lists and over time
//   - history: timed samples of the last hour
//   - forecast: when a disk will be full, and which retention would fit
//   - health, timeline, traffic: problems, recent events, and what clients write and read
//   - refused: the clients that were recently refused or throttled, and why
//   - metrics, telemetry: the format of Prometheus; the metrics that clients send
//   - auditlog: the log of refusals and changes
//
// The other packages serve both ports:
//
//   - auth: logins
//   - inproc: a client of Kafka's API inside the node
//   - producer, deadletter: write the records of HTTP clients, and the dead letters of share groups
//   - records: reads pages, exports and streams of records
//   - erase: finds the records of an erasure, and starts it
//   - admin: changes topics, groups, users, ACLs and quotas, for commands and routes
//   - retention: computes which records a change of configuration deletes
//   - protection: refuses a start that would leave a secured node open
//   - survivors: recovers stopped nodes from the loss of a majority
//   - broker: assembles a node from all wings
package node
