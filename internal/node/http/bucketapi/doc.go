// Package bucketapi has the routes, metrics and health checks of the services that use the bucket:
// tiered storage, backups, and the publisher and the standby of a second region.
package bucketapi
