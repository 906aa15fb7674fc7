package main

import (
	"log"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// A test of a path that is still broken loses packets for up to returnTimeout, so tests back off.
const (
	returnTimeout  = 200 * time.Millisecond
	returnDelayMin = 2 * time.Second
	returnDelayMax = 5 * time.Minute
)

func (l *link) usesFallback() bool {
	return l.state == "up" && slices.Contains(l.paths[1:], l.endpoint)
}

func (l *link) describe() linkStatus {
	result := linkStatus{Endpoint: l.endpoint.Addr(), State: l.state}
	if l.usesFallback() {
		result.Preferred = l.paths[0].Addr()
	} else if l.state == "unreachable" {
		result.Endpoint = l.paths[0].Addr() // The status stays the same while the paths rotate.
	}
	return result
}

// follow records the endpoint from which WireGuard has last received a packet.
func (l *link) follow(endpoint netip.AddrPort) {
	endpoint = netip.AddrPortFrom(endpoint.Addr().Unmap(), endpoint.Port())
	if endpoint != l.endpoint {
		log.Printf("%s has moved from %s to %s", l.address, l.endpoint, endpoint)
		l.endpoint = endpoint
	}
}

// returnToPreferredPath tests the preferred path of at most one link that uses a fallback. The
// session is kept, and the peer follows as soon as a packet arrives on that path.
func (t *tunnel) returnToPreferredPath() {
	for _, current := range t.links {
		elapsed := time.Since(current.returnTriedAt)
		if !current.usesFallback() {
			if elapsed > returnDelayMax && time.Since(current.addedAt) > returnDelayMax {
				current.returnDelay = 0
			}
			continue
		}
		if elapsed < current.returnDelay {
			continue
		}
		current.returnDelay = min(max(2*current.returnDelay, returnDelayMin), returnDelayMax)
		t.setEndpoint(current, current.paths[0])
		current.returnTriedAt = time.Now()
		go t.prober.probe(current.address, probeTimeout)
		time.Sleep(returnTimeout)
		if t.prober.lastResponses(current.address).large.Before(current.returnTriedAt) {
			t.setEndpoint(current, current.endpoint)
		}
		return
	}
}

func (t *tunnel) setEndpoint(current *link, endpoint netip.AddrPort) {
	change := wgtypes.PeerConfig{
		PublicKey: current.key, UpdateOnly: true, Endpoint: net.UDPAddrFromAddrPort(endpoint)}
	config := wgtypes.Config{Peers: []wgtypes.PeerConfig{change}}
	if err := t.client.ConfigureDevice(interfaceName, config); err != nil {
		log.Printf("cannot move %s to %s: %v", current.address, endpoint, err)
	}
}
