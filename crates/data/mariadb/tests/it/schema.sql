CREATE TABLE notes (id INT PRIMARY KEY, body TEXT, raw BLOB, size INT);
CREATE TRIGGER measure BEFORE INSERT ON notes FOR EACH ROW SET NEW.size = CHAR_LENGTH(NEW.body);
CREATE FUNCTION twice(n INT) RETURNS INT RETURN 2 * n;
CREATE PROCEDURE add_note() INSERT INTO notes (id, body) VALUES (2, 'abc');
CREATE VIEW sizes AS SELECT id, twice(size) AS size FROM notes;
INSERT INTO notes (id, body, raw) VALUES (1, '🐬\nCREATE DEFINER=`a`@`%`', 0x00FF0D0A);
ALTER DATABASE COLLATE utf8mb4_bin;
