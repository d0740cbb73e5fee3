package instance

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
)

// Claim is the record of an instance that says that it leads.
type Claim struct {
	Instance
	// RenewedAfter is a time, by the reader's clock, after which the instance has given a sign of life. It is zero if
	// the reader has seen none arrive.
	RenewedAfter time.Time

	firstRead time.Time // when the last sign of life was first read
}

// Claims follows the claims of a deployment over several reads. The zero value is ready for use.
type Claims struct {
	Own string // the ID of an instance that does not count, or ""

	byID map[string]Claim
	read time.Time // when the last read began
}

// Read returns the claim that was renewed last, or nil if all have ended or expired. It ignores Instance.Silent,
// because an instance on a cloned machine seems to have replaced the original.
func (c *Claims) Read(ctx context.Context, db database.DB) (*Claim, error) {
	began := time.Now()
	_, all, err := readAll(ctx, db)
	if err != nil {
		return nil, err
	}
	return c.update(all, began), nil
}

func (c *Claims) update(all List, now time.Time) (latest *Claim) {
	current := map[string]Claim{}
	for _, i := range all {
		if !i.Leads() || i.disconnected || i.ID == c.Own {
			continue
		}
		every := time.Duration(i.Every * float64(time.Second))
		claim, known := c.byID[i.ID]
		renewed := known && i.Seen.Sub(claim.Seen) > every/2 // the time of one heartbeat differs a little between reads
		if !known || renewed {
			claim = Claim{Instance: i, firstRead: now}
		}
		if renewed && i.Status.State != monitor.Draining { // a drain may outlast its server
			claim.RenewedAfter = c.read
		}
		current[i.ID] = claim

		age := now.Sub(claim.firstRead)
		if claim.RenewedAfter.IsZero() { // only the writer's clock tells how old the record was at first
			age = max(age, now.Sub(claim.Seen))
		}
		isLatest := latest == nil || claim.RenewedAfter.After(latest.RenewedAfter)
		if age <= missedBeats*every && isLatest {
			latest = &claim
		}
	}
	c.byID = current
	c.read = now
	return latest
}

// OtherLeader names an instance that says that it leads. It returns "" if there is none, or if
// the store does not tell soon. own is Claims.Own.
func OtherLeader(ctx context.Context, db database.DB, own string) string {
	if db.Store == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	claims := Claims{Own: own}
	if leader, _ := claims.Read(ctx, db); leader != nil {
		return leader.Name()
	}
	return ""
}
