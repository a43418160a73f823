package jsonschema

import (
	"fmt"
	"slices"
	"strconv"
)

func isFalse(n *node) bool { return n != nil && n.excluded == typeAny }

// isOpen reports whether w has no keyword that limits its values.
func isOpen(w *conjunction) bool {
	return !slices.ContainsFunc(w.parts, func(n *node) bool { return n.signature != "" })
}

func (c *comparison) declares(w *conjunction, name string) bool {
	return c.some(w, func(n *node) bool { return n.properties[name] != nil })
}

func (c *comparison) compareObject(w *conjunction, r *node) (list problems) {
	for _, name := range r.required {
		list = add(list, c.compareRequired(w, r, name))
	}
	names := sortedKeys(r.properties)
	if r.additionalProperties != nil || r.patternProperties != nil {
		for _, n := range w.parts {
			names = append(names, sortedKeys(n.properties)...)
		}
		slices.Sort(names)
	}
	for _, name := range slices.Compact(names) {
		list = add(list, c.under("/properties/"+escape(name), c.compareProperty(w, r, name)))
	}
	for _, p := range r.patternProperties {
		if !c.coversOthers(w, r, p.pattern, p.node) && !c.lenient() {
			list = add(list, c.problem("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
				"/patternProperties/"+escape(p.pattern.text), "limits the properties that match this pattern",
				keep("patternProperties")))
		} else if own := c.patternProperty(w, p.pattern); len(own.parts) > 0 && c.lenient() {
			list = add(list, c.under("/patternProperties/"+escape(p.pattern.text), c.compare(own, p.node)))
		}
	}
	list = add(list, c.compareAdditional(w, r))
	if r.propertyNames != nil {
		own := c.only(c.each(w, func(n *node) *node { return n.propertyNames }), typeString)
		list = add(list, c.under("/propertyNames", c.compare(own, r.propertyNames)))
	}
	return add(list, c.compareDependencies(w, r))
}

func (c *comparison) compareRequired(w *conjunction, r *node, name string) problems {
	if c.requires(w, name) ||
		!c.exact && c.some(c.and(nil, r.properties[name]), func(n *node) bool { return n.hasDefault }) {
		return nil
	}
	rule, fix := "REQUIRED_ATTRIBUTE_ADDED", "remove %.100q from required, or give the property a default"
	if r.properties[name] != nil && !c.declares(w, name) {
		if rule = "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"; isOpen(c.property(w, name)) {
			rule = "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
		}
	}
	return c.problem(rule, "/required/"+escape(name), fmt.Sprintf("requires the property %.100q", name),
		fmt.Sprintf(c.fix(fix, "keep the property %.100q, and keep it in required"), name))
}

func (c *comparison) compareProperty(w *conjunction, r *node, name string) (list problems) {
	own := c.property(w, name)
	for _, m := range r.property(name, &c.budget) {
		list = add(list, c.compare(own, m))
	}
	inReader, inWriter := r.properties[name] != nil, c.declares(w, name)
	switch {
	case list == nil || inReader && inWriter:
		return list
	case inReader && isOpen(own):
		if c.lenient() {
			return nil
		}
		rule := "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
		if _, required := slices.BinarySearch(r.required, name); required {
			if rule = "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"; r.properties[name].hasDefault {
				rule = "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL"
			}
		}
		return c.problem(rule, "",
			fmt.Sprintf("limits the property %.100q, which may have any value in the open object of %s", name, c.writer),
			c.fix(`set compatibilityPolicy to LENIENT, or give the property the schema {}; `+
				`an object that has "additionalProperties": false from its first version on can gain properties freely`,
				`keep the property, or add "additionalProperties": false, or set compatibilityPolicy to LENIENT`))
	case inReader:
		return add(c.problem("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", "",
			fmt.Sprintf("limits the property %.100q more than additionalProperties or patternProperties of %s", name, c.writer),
			c.fix("let the property accept what the earlier schema allows for its name", "keep the property")), list)
	case isFalse(r.property(name, &c.budget)[0]):
		if c.lenient() {
			return nil
		}
		return c.problem("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", "",
			fmt.Sprintf("has a closed object without the property %.100q", name),
			c.fix("keep the property, which need not be required", "leave the property out")+
				", or set compatibilityPolicy to LENIENT")
	}
	return add(c.problem("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", "",
		fmt.Sprintf("limits the property %.100q with additionalProperties or patternProperties", name),
		c.fix("keep the property", "let the property accept only what the earlier schema allows for its name")), list)
}

// patternProperty returns the schemas that w has for the same pattern.
func (c *comparison) patternProperty(w *conjunction, p *pattern) *conjunction {
	return c.each(w, func(n *node) *node { return c.withPattern(n, p) })
}

func (c *comparison) withPattern(n *node, p *pattern) *node {
	c.spend(len(n.patternProperties) / 8)
	for _, own := range n.patternProperties {
		if own.pattern.text == p.text {
			return own.node
		}
	}
	return nil
}

// coversOthers reports whether target accepts the properties that w does not declare and that match
// p. If p is nil, it checks those that match no pattern of r instead.
func (c *comparison) coversOthers(w *conjunction, r *node, p *pattern, target *node) bool {
	covers := func(n *node) bool { return c.compare(c.and(nil, n), target) == nil }
	if covers(nil) || p != nil && c.compare(c.patternProperty(w, p), target) == nil {
		return true
	}
	return c.some(w, func(n *node) bool {
		return covers(n.additionalProperties) && !slices.ContainsFunc(n.patternProperties, func(own patternProperty) bool {
			c.spend(1)
			apart := p == nil && c.withPattern(r, own.pattern) != nil || p != nil && p.excludes(own.pattern)
			return !apart && !covers(own.node)
		})
	})
}

func (c *comparison) compareAdditional(w *conjunction, r *node) problems {
	if r.additionalProperties == nil || c.coversOthers(w, r, nil, r.additionalProperties) {
		return nil
	}
	own := c.each(w, func(n *node) *node { return n.additionalProperties })
	rule, demand := "ADDITIONAL_PROPERTIES_REMOVED", "allows no additional properties"
	if !isFalse(r.additionalProperties) {
		if list := c.compare(own, r.additionalProperties); list != nil && !isOpen(own) {
			return c.under("/additionalProperties", list)
		}
		rule, demand = "ADDITIONAL_PROPERTIES_NARROWED", "limits additional properties"
	}
	if c.lenient() {
		return nil
	}
	return c.problem(rule, "/additionalProperties", demand,
		keep("what the object allows beside its properties")+", or set compatibilityPolicy to LENIENT")
}

func (c *comparison) compareDependencies(w *conjunction, r *node) (list problems) {
	for _, name := range sortedKeys(r.dependentRequired) {
		for _, needed := range r.dependentRequired[name] {
			if needed == name || c.requires(w, needed) || c.property(w, name).types == 0 || c.some(w, func(n *node) bool {
				c.spend(len(n.dependentRequired[name]) / 32)
				return slices.Contains(n.dependentRequired[name], needed)
			}) {
				continue
			}
			rule := "DEPENDENCY_ARRAY_ADDED"
			if c.some(w, func(n *node) bool { return n.dependentRequired[name] != nil }) {
				rule = "DEPENDENCY_ARRAY_EXTENDED"
			}
			list = add(list, c.problem(rule, "/dependencies/"+escape(name),
				fmt.Sprintf("requires %.100q together with %.100q", needed, name), keep("the dependency")))
		}
	}
	for _, name := range sortedKeys(r.dependentSchemas) {
		if c.property(w, name).types == 0 {
			continue
		}
		own := c.each(w, func(n *node) *node { return n.dependentSchemas[name] })
		found := c.compare(c.and(c.only(w, typeObject), own.parts...), r.dependentSchemas[name])
		if found != nil && len(own.parts) == 0 {
			found = c.problem("DEPENDENCY_SCHEMA_ADDED", "",
				fmt.Sprintf("has a schema for objects with %.100q", name), keep("the dependency"))
		}
		list = add(list, c.under("/dependencies/"+escape(name), found))
	}
	return list
}

func (c *comparison) compareArray(w *conjunction, r *node) (list problems) {
	length := 0 // the length of the writer's tuple
	for _, n := range w.parts {
		length = max(length, len(n.prefixItems))
	}
	last := max(length, len(r.prefixItems)) // this index also stands for all later items
	for i := 0; i <= last && r.item(i) != nil; i++ {
		own := c.each(w, func(n *node) *node { return n.item(i) })
		if own.types == 0 || c.bounded(w, bound{boundKind: boundKind{of: typeArray, direction: 1}, value: fromInt(i)}) {
			break
		}
		found := c.compare(own, r.item(i))
		path, rule := "/items/"+strconv.Itoa(i), ""
		switch inReader, inWriter := i < len(r.prefixItems), i < length; {
		case last == 0:
			path = "/items"
		case inReader && inWriter:
		case inReader && isOpen(own):
			rule = "ITEM_ADDED_TO_OPEN_CONTENT_MODEL"
		case inReader:
			rule = "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
		case inWriter && isFalse(r.items):
			rule = "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"
		case inWriter:
			rule = "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
		case isFalse(r.items):
			path, rule = "/additionalItems", "ADDITIONAL_ITEMS_REMOVED"
		default:
			path, rule = "/additionalItems", "ADDITIONAL_ITEMS_NARROWED"
		}
		if found != nil && rule != "" {
			found = c.problem(rule, "", fmt.Sprintf("limits the item at index %d more", i), keep("the tuple"))
		}
		list = add(list, c.under(path, found))
	}
	if r.uniqueItems && !c.some(w, func(n *node) bool { return n.uniqueItems }) {
		list = add(list, c.keyword("UNIQUE_ITEMS_ADDED", "uniqueItems", "requires unique items"))
	}
	if r.contains != nil {
		list = add(list, c.compareContains(w, r))
	}
	return list
}

func (c *comparison) compareContains(w *conjunction, r *node) (list problems) {
	if r.minContains > 0 && !c.some(w, func(n *node) bool {
		return n.contains != nil && n.minContains >= r.minContains && c.compare(c.and(nil, n.contains), r.contains) == nil
	}) {
		list = c.problem("MIN_CONTAINS_INCREASED", "/contains",
			fmt.Sprintf("requires %d items that match contains", r.minContains), keep("contains with minContains"))
	}
	if r.maxContains < noMaxContains && !c.some(w, func(n *node) bool {
		return n.contains != nil && n.maxContains <= r.maxContains && c.within(c.and(nil, r.contains), n.contains)
	}) {
		list = add(list, c.problem("MAX_CONTAINS_DECREASED", "/maxContains",
			fmt.Sprintf("allows only %d items that match contains", r.maxContains), keep("contains with maxContains")))
	}
	return list
}
