//go:build integration && linux

package kubernetes

import (
	"fmt"
	"strconv"
	"strings"
)

// object is a decoded object of Kubernetes, or a part of one.
type object map[string]any

// at returns the value at a path of keys and indexes, separated by dots; nil if there is none.
func (o object) at(path string) any {
	var v any = map[string]any(o)
	for key := range strings.SplitSeq(path, ".") {
		switch parent := v.(type) {
		case map[string]any:
			v = parent[key]
		case []any:
			i, err := strconv.Atoi(key)
			if err != nil || i >= len(parent) {
				return nil
			}
			v = parent[i]
		default:
			return nil
		}
	}
	return v
}

func (o object) text(path string) string {
	if v := o.at(path); v != nil {
		return fmt.Sprint(v)
	}
	return ""
}

func (o object) number(path string) int {
	n, _ := strconv.Atoi(o.text(path))
	return n
}

func (o object) part(path string) object {
	m, _ := o.at(path).(map[string]any)
	return m
}

func (o object) list(path string) (all []object) {
	items, _ := o.at(path).([]any)
	for _, item := range items {
		all = append(all, item.(map[string]any))
	}
	return all
}

func (o object) texts(path string) (all []string) {
	items, _ := o.at(path).([]any)
	for _, item := range items {
		all = append(all, fmt.Sprint(item))
	}
	return all
}

func (o object) name() string { return o.text("metadata.name") }

// selects reports whether a selector matches the labels of a pod.
func (o object) selects(pod object) bool {
	for key, value := range o {
		if pod.part("metadata.labels")[key] != value {
			return false
		}
	}
	return len(o) > 0
}
