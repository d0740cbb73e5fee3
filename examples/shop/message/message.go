// Package message defines the commands and events that the services exchange, except those of the package saga.
package message

// Type is the name of a command or an event.
type Type string

// Events of the order service.
const (
	UserRegistered  Type = "UserRegistered"
	OrderPlaced     Type = "OrderPlaced"
	CancelRequested Type = "CancelRequested" // by the customer
	OrderTimedOut   Type = "OrderTimedOut"
	OrderAborted    Type = "OrderAborted"   // the compensation begins
	OrderCancelled  Type = "OrderCancelled" // the compensation is complete
	OrderConfirmed  Type = "OrderConfirmed"
	ReplyWasLate    Type = "ReplyWasLate" // a success was reported after the order was aborted
)

// Commands for the inventory service, and its events.
const (
	RepairStock   Type = "RepairStock"
	BookCourier   Type = "BookCourier"
	CancelCourier Type = "CancelCourier"

	StockTaken    Type = "StockTaken"
	StockRejected Type = "StockRejected"
	StockReleased Type = "StockReleased"
)

// Commands for the payment service, and its events.
const (
	RepairPayment Type = "RepairPayment"

	PaymentTaken    Type = "PaymentTaken"
	PaymentDeclined Type = "PaymentDeclined"
	PaymentRefunded Type = "PaymentRefunded"
)

// Requests to the payment provider, which the payment service sends to itself. Their payload is a TopUp.
const (
	ChargeCard Type = "ChargeCard"
	VoidCharge Type = "VoidCharge"
)

// Message is the payload of an event. It is about one order or one user.
type Message struct {
	Type  Type  `json:"type"`
	Order Order `json:"order,omitzero"`
	User  User  `json:"user,omitzero"`
	// Confirmed is for RepairStock and RepairPayment. It is false if the order is cancelled.
	Confirmed bool `json:"confirmed,omitzero"`
}

// Order is what a customer buys. The client chooses the ID, so that it can repeat a request whose answer was lost.
type Order struct {
	ID       string `json:"id"`
	User     string `json:"user"`
	Item     string `json:"item"`
	Quantity int    `json:"quantity"`
	Cents    int    `json:"cents"`
	Express  bool   `json:"express,omitzero"` // needs a courier of the carrier, which is another company
}

// User is a registration.
type User struct {
	ID          string `json:"id"`
	Address     string `json:"address"`
	CreditCents int    `json:"credit_cents"`
}

// TopUp adds money from a card to a user's account. The client chooses the ID.
type TopUp struct {
	ID    string `json:"id"`
	User  string `json:"user"`
	Card  string `json:"card"`
	Cents int    `json:"cents"`
}

// CardAnswer is what the payment provider posts to the payment service, some time after a charge was requested.
type CardAnswer struct {
	ID       string `json:"id"` // of the top-up
	Approved bool   `json:"approved"`
	Final    bool   `json:"final"` // false: the provider may try a declined card again
}
