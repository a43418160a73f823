package matrix

import (
	"regexp"
	"strings"
)

// knownFault is wrong behaviour of the product that is not fixed yet. Its cells still run, and fail
// on any other fault. TestEverything fails once no cell has it.
type knownFault struct {
	behaviour string
	cells     string // a regular expression for KIND/OPERATION
	message   string // a part of the fault
}

var knownFaults = []*knownFault{
	{
		behaviour: "a preview of a lower retention counts records of the active segment as deleted now, but retention.bytes never closes that segment",
		cells:     `.*/(topic setting |cluster setting log\.)retention\.bytes`,
		message:   "the preview says that this deletes about",
	},
	{
		behaviour: "the preview counts the finished records of a queue as deleted now, but they stay while their segment has unfinished ones",
		cells:     `queue/topic setting retention\.ms`,
		message:   "the preview says that this deletes about",
	},
}

func knownFaultOf(c cell, fault string) *knownFault {
	for _, known := range knownFaults {
		if strings.Contains(fault, known.message) && regexp.MustCompile("^("+known.cells+")$").MatchString(c.String()) {
			return known
		}
	}
	return nil
}
