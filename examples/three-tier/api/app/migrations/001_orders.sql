CREATE TABLE orders (number bigint PRIMARY KEY, shipped_at timestamptz);
