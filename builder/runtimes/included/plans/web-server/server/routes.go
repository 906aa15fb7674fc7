package main

import (
	"encoding/json"
	"net"
	"strings"
)

// route maps domains and a path to group members. Stead writes routes in order of precedence.
type route struct {
	Group     string   `json:"group"`
	Domains   []string `json:"domains"`
	Path      string   `json:"path"`
	Addresses []string `json:"addresses"`
	Local     bool     `json:"local"`
	Assets    []assets `json:"assets"` // assets of the local member
	Static    []string `json:"static"` // its static URL paths, the longest first
	Split     *split   `json:"split"`  // set while the local member's update is being checked

	site *site // nil if the service has no rules
}

// table is the routing table, which is reloaded without a restart.
type table struct {
	Redirect bool             `json:"redirect"` // from http to https
	Sites    map[string]*site `json:"sites"`    // by service name
	Routes   []*route         `json:"routes"`

	byDomain map[string][]*route // "*.example.org" and "*" are domains too
}

func readTable(text []byte) (table, error) {
	parsed := table{byDomain: map[string][]*route{}}
	if err := json.Unmarshal(text, &parsed); err != nil {
		return parsed, err
	}
	for _, rules := range parsed.Sites {
		rules.parseNetworks()
	}
	for _, entry := range parsed.Routes {
		service, _, _ := strings.Cut(entry.Group, ".")
		entry.site = parsed.Sites[service]
		for _, domain := range entry.Domains {
			parsed.byDomain[domain] = append(parsed.byDomain[domain], entry)
		}
	}
	return parsed, nil
}

// find returns the route for a host and path, or nil if there is none.
func (t *table) find(host, path string) *route {
	for _, domain := range domainsFor(host) {
		for _, entry := range t.byDomain[domain] {
			if entry.Path == "/" || path == entry.Path || strings.HasPrefix(path, entry.Path+"/") {
				return entry
			}
		}
	}
	return nil
}

// hasParentSegment reports whether a service could read a segment of the decoded path as "..".
// Cleaning the path would not be safe, because services disagree about encoded slashes,
// backslashes and path parameters such as "..;x".
func hasParentSegment(path string) bool {
	for segment := range strings.FieldsFuncSeq(path,
		func(char rune) bool { return char == '/' || char == '\\' }) {
		if name, _, _ := strings.Cut(segment, ";"); name == ".." {
			return true
		}
	}
	return false
}

// domainsFor returns the domain patterns that match a host name, most specific first.
func domainsFor(host string) []string {
	_, parent, _ := strings.Cut(host, ".")
	return []string{host, "*." + parent, "*"}
}

// hostOf normalizes a request's host name: lowercase and without a port.
func hostOf(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
}
