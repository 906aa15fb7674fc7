package main

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	idleInterval = 3 * time.Second // The time between probes while every link works.
	idleRounds   = 5               // An update after this many probes finds unannounced changes.
)

// watchChanges reports new files in a directory, and changes of the host's interfaces, addresses
// and routes. The second result is false if the kernel cannot report all of them.
func watchChanges(directory string) (<-chan struct{}, bool) {
	changes := make(chan struct{}, 1)
	forward := func(fd int) {
		file, buffer := os.NewFile(uintptr(fd), "changes"), make([]byte, 4096)
		for {
			if _, err := file.Read(buffer); err != nil {
				time.Sleep(interval) // An overflow also means that something has changed.
			}
			select {
			case changes <- struct{}{}:
			default:
			}
		}
	}
	files, err := unix.InotifyInit1(unix.IN_NONBLOCK)
	if err == nil {
		_, err = unix.InotifyAddWatch(files, directory, unix.IN_MOVED_TO|unix.IN_CLOSE_WRITE)
	}
	if err != nil {
		return nil, false
	}
	routes, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV4_ROUTE
	if err != nil || unix.Bind(routes, &unix.SockaddrNetlink{Groups: groups}) != nil {
		return nil, false
	}
	go forward(files)
	go forward(routes)
	return changes, true
}

// isSettled reports whether every link is on its preferred path and has responded since `start`.
func (t *tunnel) isSettled(start time.Time) bool {
	for _, current := range t.links {
		last := t.prober.lastResponses(current.address)
		if current.state != "up" || current.usesFallback() || last.large.Before(start) {
			return false
		}
	}
	return t.lastError == ""
}

// idle only sends probes, until something changes, a response is late or an update is due.
func (t *tunnel) idle(probedAt time.Time, changes <-chan struct{}) {
	for round := 1; t.isSettled(probedAt); round++ {
		select {
		case <-changes:
			return
		case <-time.After(time.Until(probedAt.Add(idleInterval))):
		}
		if round == idleRounds {
			return
		}
		probedAt = time.Now()
		var probes sync.WaitGroup
		for _, current := range t.links {
			probes.Go(func() { t.prober.probe(current.address, interval) })
		}
		probes.Wait()
	}
}
