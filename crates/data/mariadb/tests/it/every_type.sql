SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', time_zone = '+02:00';
CREATE TABLE every_type (
  id INT AUTO_INCREMENT PRIMARY KEY, tiny TINYINT, big BIGINT UNSIGNED, padded INT(5) ZEROFILL, exact DECIMAL(65, 30),
  single FLOAT, fixed_single FLOAT(12, 3), wide DOUBLE, fixed_wide DOUBLE(30, 5), flag BIT(1), bits BIT(64),
  day DATE, clock TIME(6), moment DATETIME(6), stamp TIMESTAMP(6) NULL, yr YEAR,
  letters CHAR(9), words VARCHAR(99), western VARCHAR(9) CHARSET latin1, japanese VARCHAR(9) CHARSET cp932,
  sixteen TEXT CHARSET utf16, story LONGTEXT, bytes BINARY(4), more_bytes VARBINARY(9), small BLOB, large LONGBLOB,
  choice ENUM('2', '1', 'it''s'), choices SET('a', 'b'), document JSON, place POINT, shape GEOMETRY,
  uid UUID, four INET4, six INET6, embedding VECTOR(2), packed TEXT COMPRESSED,
  hidden INT INVISIBLE DEFAULT 7, doubled INT AS (tiny * 2) STORED, `odd ``name` MEDIUMTEXT
);
INSERT INTO every_type (id) VALUES (0);
INSERT INTO every_type VALUES (
  1, -128, 18446744073709551615, 42, 12345678901234567890123456789012345.123456789012345678901234567891,
  48.137154, 7654321.125, 0.1e0 + 0.2e0, 1234567890123.45678, 1, 0xFFFFFFFFFFFFFFFF,
  '2020-02-31', '-838:59:58.999999', '0000-00-00', '2021-10-31 02:30:00.000001', 0,
  'NULL', 'a\\n\n(b\t''"\r\0\Z\\', 0x81E9FF, 0x8790, '🐬', '\\\\,\t\n', 0x00091A, '', 0x5C0A27, 0x1A09,
  '1', 'a,b', '{"a": "\\n"}', POINT(0.1, 1e-300), ST_GeomFromText('LINESTRING(0 0, 1 1)', 4326),
  '123e4567-e89b-12d3-a456-426655440000', '10.0.0.1', '::1', VEC_FromText('[0.1234567,2]'), REPEAT('z', 999), DEFAULT, ''
);
INSERT INTO every_type (id, single, wide, hidden, choice) VALUES
  (2, 3.4028234e38, 1.7976931348623157e308, 8, 'none'), (3, 1.4e-45, 5e-324, 9, 3), (4, -1e-60, '-0', NULL, NULL);
INSERT INTO every_type (id, story, large, `odd ``name`) VALUES
  (5, REPEAT('é\\\n''🐬', 300000), REPEAT(0x5C5C5C001A090A, 300000), REPEAT('\\', 2000001));
INSERT INTO every_type (id, single, wide, words)
  SELECT seq, RAND(1) * POW(10, seq % 60 - 30e0), RAND(2) * POW(10, seq % 600 - 300e0), MD5(seq) FROM seq_10_to_9999;
