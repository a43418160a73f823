package rackapi

import (
	"regexp"
	"slices"
	"strings"
	"sync"

	"chronik/internal/base/config"
	"chronik/internal/node/http/api"
)

// zoneNames match the names that the clouds give to their zones. No name matches two of them.
var zoneNames = sync.OnceValue(func() map[api.Cloud]*regexp.Regexp {
	const direction = `(north|south|east|west|central)+`
	return map[api.Cloud]*regexp.Regexp{
		api.AWS:    regexp.MustCompile(`^[a-z]{2}-(gov-)?` + direction + `-\d[a-z]$|^[a-z]{3,4}\d-az\d$`),
		api.Google: regexp.MustCompile(`^[a-z]+-` + direction + `\d+-[a-z]$`),
		api.Azure:  regexp.MustCompile(`^([a-z]{2,}` + direction + `|` + direction + `[a-z]{2,})\d?-\d$`),
	}
})

// cloudOf returns the cloud that the nodes run in, judging by their racks, or else by their bucket.
func cloudOf(racks []string, c *config.Config) api.Cloud {
	for cloud, name := range zoneNames() {
		if len(racks) > 0 && !slices.ContainsFunc(racks, func(rack string) bool { return !name.MatchString(rack) }) {
			return cloud
		}
	}
	_, azure := config.AzureContainerOf(c.Bucket)
	switch endpoint := c.Store.Endpoint; {
	case azure:
		return api.Azure
	case strings.Contains(endpoint, ".googleapis.com"):
		return api.Google
	case strings.Contains(endpoint, ".amazonaws.com"), endpoint == "" && strings.HasPrefix(c.Bucket, "s3://"):
		return api.AWS
	}
	return ""
}
