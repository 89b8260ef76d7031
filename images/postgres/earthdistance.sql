-- The extension earthdistance without its one function in C, so that an app's own role can run this script.
--
-- The script calls functions of the extension cube by names that the owner of the database can redefine. It must therefore
-- never run with a superuser's rights on the owner's request, as the script of a trusted extension does.

-- The radius in metres.
CREATE FUNCTION earth() RETURNS float8 LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$ SELECT float8 '6378168' $$;

-- A point on the surface, with the centre as the origin.
CREATE DOMAIN earth AS cube;
ALTER DOMAIN earth ADD CONSTRAINT not_point CHECK (cube_is_point(VALUE));
ALTER DOMAIN earth ADD CONSTRAINT not_3d CHECK (cube_dim(VALUE) < 4);
ALTER DOMAIN earth ADD CONSTRAINT on_surface CHECK (abs(cube_distance(VALUE, cube(0)) - earth()) < earth() / 1e6);

-- Between the length of a chord and the length of its arc.
CREATE FUNCTION sec_to_gc(float8) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN 2 * earth() * asin(least(1, greatest(0, $1 / (2 * earth()))));
CREATE FUNCTION gc_to_sec(float8) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN 2 * earth() * sin(least(pi() / 2, greatest(0, $1 / (2 * earth()))));

-- Between a point and its latitude and longitude in degrees.
CREATE FUNCTION ll_to_earth(float8, float8) RETURNS earth IMMUTABLE STRICT PARALLEL SAFE
  RETURN cube(ARRAY[
    earth() * cos(radians($1)) * cos(radians($2)),
    earth() * cos(radians($1)) * sin(radians($2)),
    earth() * sin(radians($1))
  ])::earth;
CREATE FUNCTION latitude(earth) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN degrees(asin(least(1, greatest(-1, cube_ll_coord($1, 3) / earth()))));
CREATE FUNCTION longitude(earth) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN degrees(atan2(cube_ll_coord($1, 2), cube_ll_coord($1, 1)));

CREATE FUNCTION earth_distance(earth, earth) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN sec_to_gc(cube_distance($1, $2));
CREATE FUNCTION earth_box(earth, float8) RETURNS cube IMMUTABLE STRICT PARALLEL SAFE
  RETURN cube_enlarge($1, gc_to_sec($2), 3);

-- The distance in statute miles between two points (longitude, latitude), by the haversine formula.
CREATE FUNCTION geo_distance(point, point) RETURNS float8 IMMUTABLE STRICT PARALLEL SAFE
  RETURN 2 * 3958.747716 * asin(least(1, sqrt(
    sind(($1[1] - $2[1]) / 2) ^ 2 + cosd($1[1]) * cosd($2[1]) * sind(($1[0] - $2[0]) / 2) ^ 2
  )));
CREATE OPERATOR <@> (FUNCTION = geo_distance, LEFTARG = point, RIGHTARG = point, COMMUTATOR = <@>);
