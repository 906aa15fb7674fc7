package main

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

type settings struct {
	ID  string
	Cfg struct {
		Port     uint16
		MTU      int
		Range    netip.Prefix
		Hosts    map[string]host
		Networks map[string]struct{ Peers []string }
	}
	// Members holds what the hosts publish about themselves. It decides only where encrypted
	// packets are sent. Keys and tunnel addresses come from the configuration, which only operators
	// can change in a locked ring.
	Members map[string]struct {
		IP       netip.Addr
		Departed bool
	}
}

type host struct {
	Address   netip.Addr
	PublicKey string `json:"public-key"`
	Endpoint  netip.Addr
	Fallbacks []netip.Addr
}

// device holds the settings of the interface. It is the zero value if the host has no tunnel.
type device struct {
	address netip.Prefix
	port    uint16
	mtu     int
}

type peer struct {
	key         wgtypes.Key
	address     netip.Addr
	ringAddress netip.Addr
	paths       []netip.AddrPort // The endpoints to try, starting with the preferred one.
}

func readSettings(path string) (result settings, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &result)
	}
	return result, err
}

func (s settings) device() (device, error) {
	own, isListed := s.Cfg.Hosts[s.ID]
	if !isListed {
		return device{}, nil
	}
	if !s.Cfg.Range.Contains(own.Address) {
		return device{}, fmt.Errorf("the address %s is outside the configured range", own.Address)
	}
	return device{netip.PrefixFrom(own.Address, s.Cfg.Range.Bits()), s.Cfg.Port, s.Cfg.MTU}, nil
}

// peers returns the hosts that share a network with this host, by member ID. A host that is not a
// member just now, as during a restart of its service, keeps its ring address from `links`.
func (s settings) peers(links map[string]*link) map[string]peer {
	peers := map[string]peer{}
	for _, network := range s.Cfg.Networks {
		if !slices.Contains(network.Peers, s.ID) {
			continue
		}
		for _, id := range network.Peers {
			other, member := s.Cfg.Hosts[id], s.Members[id]
			key, err := wgtypes.ParseKey(other.PublicKey)
			if id == s.ID || err != nil || member.Departed || !s.Cfg.Range.Contains(other.Address) {
				continue
			}
			ringAddress := member.IP
			if !ringAddress.IsValid() {
				if links[id] == nil {
					continue
				}
				ringAddress = links[id].ringAddress
			}
			peers[id] = peer{key, other.Address, ringAddress, s.listPaths(other, ringAddress)}
		}
	}
	return peers
}

func (s settings) listPaths(other host, ringAddress netip.Addr) (paths []netip.AddrPort) {
	addresses := append([]netip.Addr{ringAddress}, other.Fallbacks...)
	if s.Cfg.Hosts[s.ID].Endpoint.IsValid() {
		addresses = slices.Insert(addresses, 0, other.Endpoint)
	}
	for _, address := range addresses {
		path := netip.AddrPortFrom(address, s.Cfg.Port)
		if path.IsValid() && !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}
	return paths
}
