-- A row for each operation of a saga that this service has handled. Insert it in the same transaction as the effect of
-- the operation; `once` in the client packages does that. Works with PostgreSQL and SQLite.
CREATE TABLE saga_operation (
    saga varchar(192) NOT NULL,         -- Saga-Id/Saga-Run, because an id can be used again
    step varchar(64) NOT NULL,
    operation varchar(16) NOT NULL,     -- 'action' or 'compensation'
    requested_by varchar(16) NOT NULL,  -- 'compensation' for an action that must not happen anymore
    status integer,                     -- the response, for repeated requests
    response text,
    created_at timestamp DEFAULT CURRENT_TIMESTAMP,
    PRIMARY KEY (saga, step, operation)
);
