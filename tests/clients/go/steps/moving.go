// What the Go applications of tests/cases/moving share. Its programs.rs describes the commands and the events.

package steps

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// MovingPartitions is the number of partitions of each topic.
	MovingPartitions = 3
	// CommitInterval is the time between commits of offsets or transactions.
	CommitInterval = time.Second
	sendInterval   = 300 * time.Millisecond
)

var stopping atomic.Bool

// Application is one client that a command has started.
type Application struct {
	Role, Name, ClientID, Input string
	Brokers                     []string
}

// Serve runs an application for each command, until the standard input ends.
func Serve(bootstrap string, run func(Application) error) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "stop" {
			stopping.Store(true)
			continue
		}
		words := strings.Fields(lines.Text())
		application := Application{words[0], words[1], words[2], words[3], strings.Split(bootstrap, ",")}
		go func() {
			if err := run(application); err != nil {
				application.Event("fatal", err)
			} else {
				application.Event("stopped")
			}
		}()
	}
}

// Event prints an event.
func (a Application) Event(words ...any) {
	fmt.Printf("event\t%d %s %s", time.Now().UnixMilli(), a.Name, fmt.Sprintln(words...))
}

// SendUntilStopped calls send for each record of a producer.
func SendUntilStopped(send func(partition int32, value string)) {
	for count := int32(0); !stopping.Load(); count++ {
		send(count%MovingPartitions, strconv.FormatInt(time.Now().UnixMilli(), 10))
		time.Sleep(sendInterval)
	}
}
