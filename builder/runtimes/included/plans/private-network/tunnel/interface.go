package main

import (
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/ipc"
	"golang.zx2c4.com/wireguard/tun"
)

// The interface outlives this process, so that a restart only delays packets.
const interfaceName = "stead0"

// openInterface creates or adopts the interface. It returns the name of the implementation, and a
// function that stops wireguard-go.
func openInterface(mtu int) (implementation string, stop func(), err error) {
	existing, err := netlink.LinkByName(interfaceName)
	isInKernel := err == nil && existing.Type() == "wireguard"
	if err != nil {
		attributes := netlink.NewLinkAttrs()
		attributes.Name = interfaceName
		isInKernel = netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attributes}) == nil
	}
	if isInKernel {
		return "kernel", func() {}, nil
	}
	if stop, err = startWireguardGo(mtu); err != nil {
		return "", nil, fmt.Errorf("the kernel has no WireGuard, and wireguard-go failed: %w", err)
	}
	return "wireguard-go", stop, nil
}

func startWireguardGo(mtu int) (stop func(), err error) {
	file, err := ipc.UAPIOpen(interfaceName)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	listener, err := ipc.UAPIListen(interfaceName, file)
	if err != nil {
		return nil, err
	}
	tunDevice, err := openPersistentTUN(mtu)
	if err != nil {
		listener.Close()
		return nil, err
	}
	logger := &wireguard.Logger{Verbosef: wireguard.DiscardLogf, Errorf: log.Printf}
	userspace := wireguard.NewDevice(tunDevice, conn.NewDefaultBind(), logger)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go userspace.IpcHandle(client)
		}
	}()
	stop = func() { listener.Close(); userspace.Close() }
	// In this state, setting the port fails at once if the port is in use.
	if err := userspace.Up(); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

func openPersistentTUN(mtu int) (tun.Device, error) {
	tunDevice, err := tun.CreateTUN(interfaceName, mtu)
	if err != nil {
		return nil, err
	}
	raw, err := tunDevice.File().SyscallConn()
	if err == nil {
		raw.Control(func(fd uintptr) {
			// Any user could attach to a persistent interface that has no owner.
			if err = unix.IoctlSetInt(int(fd), unix.TUNSETOWNER, 0); err == nil {
				err = unix.IoctlSetInt(int(fd), unix.TUNSETPERSIST, 1)
			}
		})
	}
	if err != nil {
		tunDevice.Close()
		return nil, err
	}
	return tunDevice, nil
}

func deleteInterface() {
	if link, err := netlink.LinkByName(interfaceName); err == nil {
		netlink.LinkDel(link)
	}
}

// configureInterface gives the interface exactly this address and MTU, and brings it up.
func configureInterface(wanted device) error {
	link, err := netlink.LinkByName(interfaceName)
	if err != nil {
		return err
	}
	addresses, err := netlink.AddrList(link, netlink.FAMILY_V4)
	for _, address := range addresses {
		if toPrefix(address.IPNet) != wanted.address {
			err = errors.Join(err, netlink.AddrDel(link, &address))
		}
	}
	network := toIPNet(wanted.address)
	return errors.Join(err,
		netlink.LinkSetMTU(link, wanted.mtu),
		netlink.AddrReplace(link, &netlink.Addr{IPNet: &network}),
		netlink.LinkSetUp(link))
}

// isConfigured reports whether the interface is still up and has its address.
func isConfigured(wanted device) bool {
	link, err := netlink.LinkByName(interfaceName)
	if err != nil || link.Attrs().Flags&net.FlagUp == 0 {
		return false
	}
	addresses, _ := netlink.AddrList(link, netlink.FAMILY_V4)
	return len(addresses) > 0 && toPrefix(addresses[0].IPNet) == wanted.address
}

// listOtherNetworks returns the IPv4 addresses and routes of the host's other interfaces.
func listOtherNetworks() (addresses, routes []string) {
	ownIndex := -1
	if link, err := netlink.LinkByName(interfaceName); err == nil {
		ownIndex = link.Attrs().Index
	}
	addresses, routes = []string{}, []string{}
	allAddresses, _ := netlink.AddrList(nil, netlink.FAMILY_V4)
	for _, address := range allAddresses {
		if address.LinkIndex != ownIndex && address.IP.IsGlobalUnicast() {
			addresses = append(addresses, address.IP.String())
		}
	}
	allTables := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	allRoutes, _ := netlink.RouteListFiltered(netlink.FAMILY_V4, allTables, netlink.RT_FILTER_TABLE)
	for _, route := range allRoutes {
		if route.LinkIndex != ownIndex && route.Type == unix.RTN_UNICAST && route.Dst != nil {
			routes = append(routes, route.Dst.String())
		}
	}
	return addresses, routes
}

func toPrefix(network *net.IPNet) netip.Prefix {
	prefix, _ := netip.ParsePrefix(network.String())
	return prefix
}

func toIPNet(prefix netip.Prefix) net.IPNet {
	return net.IPNet{IP: prefix.Addr().AsSlice(), Mask: net.CIDRMask(prefix.Bits(), 32)}
}
