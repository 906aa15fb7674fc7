package main

import (
	"strconv"
	"time"
)

// settings holds the service's configuration and file paths, as written by Stead.
type settings struct {
	Routes string `json:"routes"`
	Data   string `json:"data"`
	Counts string `json:"counts"`
	Static string `json:"static"`
	Cfg    struct {
		HTTPSPort      int      `json:"https-port"`
		WaitS          int      `json:"wait-s"`
		HeaderKB       int      `json:"header-kb"`
		UploadMB       int64    `json:"upload-mb"`
		HTTP3          bool     `json:"http3"`
		AccessLog      bool     `json:"access-log"`
		Compression    bool     `json:"compression"`
		TrustedProxies []string `json:"trusted-proxies"`
	} `json:"cfg"`
}

func (s *settings) state() string        { return s.Data + "/state" }
func (s *settings) certificates() string { return s.Data + "/certificates" }
func (s *settings) headerMax() int       { return s.Cfg.HeaderKB<<10 + headerRoom }

type (
	object = map[string]any
	list   = []any
)

// Server timeouts. The sum of the first two must be less than the plan's stop_timeout_s.
const (
	shutdownDelay = 3 * time.Second  // to tell clients that their connections will close
	gracePeriod   = 50 * time.Second // for requests in progress
	tryInterval   = "100ms"
	dialTimeout   = "2s" // lost remote hosts are detected within seconds
)

// caddyConfig returns the configuration of Caddy.
func caddyConfig(options settings) object {
	return object{
		"admin":   object{"disabled": true, "config": object{"persist": false}},
		"storage": object{"module": "file_system", "root": options.state()},
		"logging": object{"logs": object{
			"default": object{"level": "WARN", "exclude": list{"http.log.access"},
				"encoder": logEncoder()},
			"access": object{"include": list{"http.log.access"},
				"writer": object{"output": "stdout"}, "encoder": logEncoder()},
		}},
		"apps": object{
			"tls": object{
				"disable_ocsp_stapling": true,
				"automation": object{
					"on_demand": object{"permission": object{"module": "stead"}},
					"policies": list{object{
						"get_certificate": list{object{"via": "stead",
							"folder": options.certificates()}},
						"issuers": list{object{"module": "stead"}},
					}},
				},
			},
			"http": object{
				"shutdown_delay": shutdownDelay,
				"grace_period":   gracePeriod,
				"servers": object{
					"http":  server(options, "fd/3", false),
					"https": server(options, "fd/4", true),
				},
			},
		},
	}
}

func server(options settings, address string, secure bool) object {
	config := object{
		"listen":           list{address},
		"protocols":        list{"h1"},
		"automatic_https":  object{"disable": true},
		"max_header_bytes": options.headerMax(),
		// No idle timeout for streams, uploads and paused downloads: the kernel detects dead
		// clients.
		"read_idle_timeout":  -1,
		"write_idle_timeout": -1,
		"routes":             list{object{"handle": handlers(options)}},
		"errors": object{"routes": list{object{"handle": list{object{
			"handler": "static_response",
			"headers": object{"Content-Type": list{"text/plain; charset=utf-8"}},
			"body": "{http.error.status_code} {http.error.status_text}\n" +
				"{http.vars." + problemKey + "}\n",
		}}}}},
	}
	if secure {
		config["tls_connection_policies"] = list{object{}}
		config["protocols"] = list{"h1", "h2"}
	}
	if len(options.Cfg.TrustedProxies) > 0 {
		config["trusted_proxies"] = object{"source": "static", "ranges": options.Cfg.TrustedProxies}
		config["trusted_proxies_strict"] = 1
	}
	if options.Cfg.AccessLog {
		config["logs"] = object{}
	}
	return config
}

func handlers(options settings) list {
	config := list{}
	if options.Cfg.Compression {
		config = append(config, object{"handler": "encode",
			"encodings": object{"zstd": object{}, "gzip": object{}}, "prefer": list{"zstd",
				"gzip"}})
	}
	return append(config,
		object{"handler": "stead", "settings": options},
		object{
			"handler":           "reverse_proxy",
			"dynamic_upstreams": object{"source": "stead"},
			"transport": object{
				"protocol":      "stead",
				"dial_timeout":  dialTimeout,
				"keep_alive":    object{"max_idle_conns_per_host": 256},
				"network_proxy": object{"from": "none"}, // ignore HTTP_PROXY
				"compression":   false,
			},
			"load_balancing": object{
				"selection_policy": object{"policy": "first"},
				"try_duration":     strconv.Itoa(options.Cfg.WaitS) + "s",
				"try_interval":     tryInterval,
				"retry_match":      list{object{"stead_once": object{}}},
			},
		},
	)
}

// logEncoder omits the parts of a request that can contain secrets or make lines long. Warnings
// need it as well as the access log, because they quote the request.
func logEncoder() object {
	deleted := object{"filter": "delete"}
	return object{"format": "filter", "wrap": object{"format": "json", "time_format": "iso8601"},
		"fields": object{
			"request>headers": deleted, "request>tls": deleted, "resp_headers": deleted,
			"request>uri": object{"filter": "regexp", "regexp": `\?.+`, "value": "?***"},
		}}
}
