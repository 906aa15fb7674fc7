module short-links

go 1.27.0

require go.etcd.io/bbolt v1.5.1

require golang.org/x/sys v0.51.0 // indirect
