-- The events of a service. Insert them in the transaction that changes the data, after the change itself.
CREATE TABLE IF NOT EXISTS outbox (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    aggregatetype varchar(255) NOT NULL,    -- what has changed, such as 'order'
    aggregateid varchar(255) NOT NULL,      -- and which one: its events are published in order
    type varchar(255) NOT NULL,             -- what has happened, such as 'OrderPlaced'
    payload jsonb,
    traceparent varchar(255),               -- the trace that the event belongs to
    seq bigint GENERATED ALWAYS AS IDENTITY UNIQUE
);

-- Events that the receiver did not accept.
CREATE TABLE IF NOT EXISTS outbox_dead (
    id uuid PRIMARY KEY,
    aggregatetype varchar(255) NOT NULL,
    aggregateid varchar(255) NOT NULL,
    type varchar(255) NOT NULL,
    payload jsonb,
    reason text NOT NULL,
    died_at timestamptz NOT NULL DEFAULT now()
);

-- Where the relays send the events. A relay with another target is refused.
CREATE TABLE IF NOT EXISTS outbox_targets (
    type text NOT NULL,                     -- empty for all types without a row of their own
    slot text NOT NULL,                     -- empty for a relay that reads the table
    target text NOT NULL,
    PRIMARY KEY (type, slot)
);
