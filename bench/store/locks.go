// Loads a cluster with locks and leases through etcd's own Go client, as Debian's golang-etcd-server-dev has it. `locks.py` builds it.
//
//	locks mutex  -contenders 16 -seconds 5     locks and unlocks one mutex as often as it can
//	locks leases -count 100000 -seconds 30     keeps leases alive, and counts those that end nevertheless
//	locks expire -count 100000 -ttl 5          lets leases end all at once, each with a key, and puts meanwhile
//
// It prints one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
)

var (
	endpoints  = flag.String("endpoints", "127.0.0.1:2379", "")
	contenders = flag.Int("contenders", 2, "")
	count      = flag.Int("count", 1000, "")
	seconds    = flag.Float64("seconds", 5, "")
	ttl        = flag.Int64("ttl", 60, "")
)

const clientCount = 16

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func clients() []*clientv3.Client {
	made := make([]*clientv3.Client, clientCount)
	all := strings.Split(*endpoints, ",")
	for i := range made {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{all[i%len(all)]}, DialTimeout: 5 * time.Second})
		must(err)
		made[i] = client
	}
	return made
}

func percentile(times []time.Duration, part float64) float64 {
	if len(times) == 0 {
		return 0
	}
	sort.Slice(times, func(a, b int) bool { return times[a] < times[b] })
	return float64(times[int(float64(len(times)-1)*part)].Microseconds()) / 1000
}

func report(values map[string]interface{}) {
	line, err := json.Marshal(values)
	must(err)
	fmt.Println(string(line))
}

// A handover lasts from when one holder begins to unlock until the next holder has the lock.
func mutex() {
	made := clients()
	mutexes := make([]*concurrency.Mutex, *contenders)
	name := fmt.Sprintf("bench/mutex-%d", os.Getpid()) // the previous run may hold its mutex until its lease ends
	for i := range mutexes {
		session, err := concurrency.NewSession(made[i%clientCount], concurrency.WithTTL(60))
		must(err)
		mutexes[i] = concurrency.NewMutex(session, name)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var turns, unlocked int64
	var guard sync.Mutex
	var times []time.Duration
	var all sync.WaitGroup
	began := time.Now()
	for i := range mutexes {
		all.Add(1)
		go func(mutex *concurrency.Mutex) {
			defer all.Done()
			for ctx.Err() == nil {
				if mutex.Lock(ctx) != nil {
					return
				}
				if last := atomic.LoadInt64(&unlocked); last > 0 {
					guard.Lock()
					times = append(times, time.Since(began)-time.Duration(last))
					guard.Unlock()
				}
				atomic.AddInt64(&turns, 1)
				atomic.StoreInt64(&unlocked, int64(time.Since(began)))
				if mutex.Unlock(context.Background()) != nil {
					return
				}
			}
		}(mutexes[i])
	}
	time.Sleep(time.Duration(*seconds * float64(time.Second)))
	done := atomic.LoadInt64(&turns)
	took := time.Since(began).Seconds()
	guard.Lock()
	taken := append([]time.Duration{}, times...)
	guard.Unlock()
	report(map[string]interface{}{"locks_per_s": float64(done) / took, "p50_ms": percentile(taken, 0.5), "p99_ms": percentile(taken, 0.99)})
	cancel()
}

func grant(made []*clientv3.Client, withKeys bool) []clientv3.LeaseID {
	ids := make([]clientv3.LeaseID, *count)
	var next int64 = -1
	var all sync.WaitGroup
	for worker := 0; worker < 16*clientCount; worker++ {
		all.Add(1)
		go func(client *clientv3.Client) {
			defer all.Done()
			for {
				i := atomic.AddInt64(&next, 1)
				if i >= int64(*count) {
					return
				}
				lease, err := client.Grant(context.Background(), *ttl)
				must(err)
				ids[i] = lease.ID
				if withKeys {
					_, err = client.Put(context.Background(), fmt.Sprintf("leased/%d", i), "", clientv3.WithLease(lease.ID))
					must(err)
				}
			}
		}(made[worker%clientCount])
	}
	all.Wait()
	return ids
}

// Each lease is renewed three times in its term, as etcd's client does.
func leases() {
	made := clients()
	ids := grant(made, false)
	var lost, renewed int64
	until := time.Now().Add(time.Duration(*seconds * float64(time.Second)))
	var all sync.WaitGroup
	for worker := range made {
		all.Add(1)
		go func(worker int) {
			defer all.Done()
			stream, err := pb.NewLeaseClient(made[worker].ActiveConnection()).LeaseKeepAlive(context.Background())
			must(err)
			gone := map[clientv3.LeaseID]bool{}
			for time.Now().Before(until) {
				round := time.Now()
				for i := worker; i < len(ids); i += clientCount {
					if gone[ids[i]] {
						continue
					}
					must(stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(ids[i])}))
					answer, err := stream.Recv()
					must(err)
					atomic.AddInt64(&renewed, 1)
					if answer.TTL <= 0 {
						gone[ids[i]] = true
						atomic.AddInt64(&lost, 1)
					}
				}
				time.Sleep(time.Until(round.Add(time.Duration(*ttl) * time.Second / 3)))
			}
		}(worker)
	}
	all.Wait()
	report(map[string]interface{}{"leases": len(ids), "renewals": renewed, "lost": lost})
}

func expire() {
	made := clients()
	grant(made, true)
	granted := time.Now()
	var times []time.Duration
	var guard sync.Mutex
	left := int64(1)
	due := time.NewTicker(2 * time.Millisecond)
	for i := 0; left > 0; i++ {
		<-due.C
		go func(client *clientv3.Client, asked time.Time) {
			_, err := client.Put(context.Background(), "beside", "x")
			must(err)
			guard.Lock()
			times = append(times, time.Since(asked))
			guard.Unlock()
		}(made[i%clientCount], time.Now())
		if i%250 == 0 {
			found, err := made[0].Get(context.Background(), "leased/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			must(err)
			left = found.Count
			if time.Since(granted) > 300*time.Second {
				break
			}
		}
	}
	took := time.Since(granted).Seconds() - float64(*ttl)
	guard.Lock()
	report(map[string]interface{}{"gone_after_s": took, "left": left, "put_p50_ms": percentile(times, 0.5), "put_p99_ms": percentile(times, 0.99)})
}

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "load mutex|leases|expire: see the top of load.go")
		os.Exit(2)
	}
	must(flag.CommandLine.Parse(os.Args[2:]))
	switch os.Args[1] {
	case "mutex":
		mutex()
	case "leases":
		leases()
	case "expire":
		expire()
	}
}
