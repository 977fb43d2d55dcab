CREATE TABLE registers (
    name TEXT NOT NULL PRIMARY KEY,
    value INTEGER
);

-- `ballast` makes some transactions so large that corrosion sends them in parts.
CREATE TABLE elements (
    name TEXT NOT NULL,
    element INTEGER NOT NULL,
    ballast TEXT NOT NULL DEFAULT '',
    more TEXT NOT NULL DEFAULT '',
    PRIMARY KEY (name, element)
);
