//! GEOSEARCH, and the GEORADIUS commands that it replaces.

use crate::level;
use std::ops::Range;

use super::globe::{Point, Shape};
use super::polygon::Polygon;
use super::{answer_distance, answer_point, point, position, unit};
use crate::answer::Answer;
use crate::commands::algebra::replace;
use crate::commands::numbers::{float, integer};
use crate::commands::{Call, Done, Failure};
use crate::data::element::Element;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Score, Sorted, SortedRef};

/// The steps for decoding a member's score and measuring its distance.
const MEASURE: usize = 3;

/// The key after the last STORE or STOREDIST. The options start at `at`.
pub(super) fn destination<'a>(words: &[&'a [u8]], mut at: usize) -> Vec<&'a [u8]> {
    let mut last = Vec::new();
    while let Some([option, key, ..]) = words.get(at..) {
        if option.eq_ignore_ascii_case(b"store") || option.eq_ignore_ascii_case(b"storedist") {
            last = vec![*key];
            at += 1;
        }
        at += 1;
    }
    last
}

/// How a command names its area.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Radius,
    RadiusByMember,
    Search,
}

#[derive(Default)]
struct Query<'a> {
    /// Missing if it is a member of a key that doesn't exist.
    centre: Option<Point>,
    from_member: bool,
    from_point: bool,
    /// With the metres of its unit.
    shape: Option<(Shape, f64)>,
    /// It replaces the centre and the shape. Its distances are in metres.
    polygon: Option<Polygon>,
    descending: Option<bool>,
    count: Option<usize>,
    any: bool,
    with_distance: bool,
    with_hash: bool,
    with_position: bool,
    store: Option<&'a [u8]>,
    stores_distance: bool,
}

/// Where a search looks, with its centre.
#[derive(Clone, Copy)]
enum Area<'a> {
    /// With the metres of its unit.
    Around(Point, Shape, f64),
    Polygon(Point, &'a Polygon),
}

impl Area<'_> {
    fn scores(self) -> Vec<Range<f64>> {
        match self {
            Area::Around(centre, shape, _) => shape.scores(centre),
            Area::Polygon(_, polygon) => polygon.scores(),
        }
    }

    /// The steps for one member.
    fn steps(self) -> usize {
        match self {
            Area::Around(..) => MEASURE,
            Area::Polygon(_, polygon) => MEASURE + polygon.0.len() / 16,
        }
    }

    /// The distance of a point from the centre, in the query's unit, if it is inside.
    fn distance_within(self, point: Point) -> Option<f64> {
        match self {
            Area::Around(centre, shape, unit) => Some(shape.distance_within(centre, point)? / unit),
            Area::Polygon(centre, polygon) => {
                polygon.contains(point).then(|| centre.distance(point))
            }
        }
    }
}

struct Found<'s> {
    member: Element<'s>,
    score: Score,
    /// In the query's unit.
    distance: f64,
}

fn circle(words: &[&[u8]]) -> Done<(Shape, f64)> {
    let radius = float(words[0]).ok_or(Failure::error("ERR need numeric radius"))?;
    if radius < 0.0 {
        return Err(Failure::error("ERR radius cannot be negative"));
    }
    let unit = unit(words[1])?;
    let radius = radius * unit;
    Ok((Shape::Circle { radius }, unit))
}

fn rectangle(words: &[&[u8]]) -> Done<(Shape, f64)> {
    let width = float(words[0]).ok_or(Failure::error("ERR need numeric width"))?;
    let height = float(words[1]).ok_or(Failure::error("ERR need numeric height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(Failure::error("ERR height or width cannot be negative"));
    }
    let unit = unit(words[2])?;
    let (width, height) = (width * unit, height * unit);
    Ok((Shape::Box { width, height }, unit))
}

/// Reads the number of vertices, and so many points.
fn polygon(words: &[&[u8]]) -> Done<Polygon> {
    let count = integer(words[0]).ok_or(Failure::error("ERR invalid number of vertices"))?;
    let count = usize::try_from(count).ok().filter(|count| *count >= 3);
    let points = count.and_then(|count| words[1..].as_chunks::<2>().0.get(..count));
    let points = points.ok_or(Failure::error(
        "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices",
    ))?;
    let vertices = points.iter().map(|words| point(words));
    vertices.collect::<Done<_>>().map(Polygon)
}

/// A member's position; `None` if the key doesn't exist.
fn member(sorted: Option<SortedRef<'_>>, name: &[u8]) -> Done<Option<Point>> {
    match position(sorted, name) {
        None if sorted.is_some() => {
            Err(Failure::error("ERR could not decode requested zset member"))
        }
        found => Ok(found),
    }
}

impl<'a> Query<'a> {
    fn read(
        call: &Call<'a>,
        sorted: Option<SortedRef<'_>>,
        form: Form,
        writes: bool,
    ) -> Done<Query<'a>> {
        let (words, mut query) = (call.words, Query::default());
        let mut at = match form {
            Form::Radius => {
                query.centre = Some(point(&words[2..])?);
                query.shape = Some(circle(&words[4..])?);
                6
            }
            Form::RadiusByMember => {
                query.centre = member(sorted, words[2])?;
                query.shape = sorted.map(|_| circle(&words[3..])).transpose()?;
                5
            }
            Form::Search => {
                query.store = writes.then_some(words[1]);
                2 + usize::from(writes)
            }
        };
        while at < words.len() {
            at += 1 + query.read_option(call, at, sorted, form == Form::Search, writes)?;
        }
        query.check(call, form == Form::Search)?;
        Ok(query)
    }

    /// Returns how many arguments the option has.
    fn read_option(
        &mut self,
        call: &Call<'a>,
        at: usize,
        sorted: Option<SortedRef<'_>>,
        is_search: bool,
        writes: bool,
    ) -> Done<usize> {
        let (option, rest) = (call.words[at].to_ascii_lowercase(), &call.words[at + 1..]);
        let is_box = self.shape.map(|it| matches!(it.0, Shape::Box { .. }));
        let takes_area = is_search && self.polygon.is_none();
        let has_area = self.from_member || self.from_point || self.shape.is_some();
        match (option.as_slice(), rest.len()) {
            (b"withdist", _) => self.with_distance = true,
            (b"withhash", _) => self.with_hash = true,
            (b"withcoord", _) => self.with_position = true,
            (b"any", _) => self.any = true,
            (b"asc", _) => self.descending = Some(false),
            (b"desc", _) => self.descending = Some(true),
            (b"storedist", _) if is_search && writes => self.stores_distance = true,
            (b"count", 1..) => {
                let count = usize::try_from(call.number(at + 1)?)
                    .ok()
                    .filter(|it| *it > 0);
                self.count = Some(count.ok_or(Failure::error("ERR COUNT must be > 0"))?);
                return Ok(1);
            }
            (b"store" | b"storedist", 1..) if !is_search && writes => {
                (self.store, self.stores_distance) = (Some(rest[0]), option == b"storedist");
                return Ok(1);
            }
            (b"frommember", 1..) if takes_area && !self.from_point => {
                (self.centre, self.from_member) = (member(sorted, rest[0])?, true);
                return Ok(1);
            }
            (b"fromlonlat", 2..) if takes_area && !self.from_member => {
                (self.centre, self.from_point) = (Some(point(rest)?), true);
                return Ok(2);
            }
            (b"byradius", 2..) if takes_area && is_box != Some(true) => {
                self.shape = Some(circle(rest)?);
                return Ok(2);
            }
            (b"bybox", 3..) if takes_area && is_box != Some(false) => {
                self.shape = Some(rectangle(rest)?);
                return Ok(3);
            }
            (b"bypolygon", 1..)
                if is_search && !has_area && call.level() >= level::SAFE_DEFAULTS =>
            {
                return Ok(1 + 2 * self.polygon.insert(polygon(rest)?).0.len());
            }
            _ => return Err(Failure::SYNTAX),
        }
        Ok(0)
    }

    /// How many items follow each member in the reply.
    fn details(&self) -> u32 {
        u32::from(self.with_distance) + u32::from(self.with_hash) + u32::from(self.with_position)
    }

    fn check(&self, call: &Call<'_>, is_search: bool) -> Done {
        let name = String::from_utf8_lossy(call.words[0]);
        let needs_area = is_search && self.polygon.is_none();
        let error = if self.store.is_some() && self.details() > 0 {
            let what = if is_search {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            format!("ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if needs_area && !self.from_member && !self.from_point {
            format!("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if needs_area && self.shape.is_none() {
            format!("ERR exactly one of BYRADIUS and BYBOX can be specified for {name}")
        } else if self.any && self.count.is_none() {
            "ERR the ANY argument requires COUNT argument".to_owned()
        } else {
            return Ok(());
        };
        Err(Failure::Error(error.into()))
    }

    /// `None` if the centre is a member of a key that doesn't exist.
    fn area(&self) -> Option<Area<'_>> {
        if let Some(polygon) = &self.polygon {
            return Some(Area::Polygon(polygon.centre(), polygon));
        }
        let (shape, unit) = self.shape?;
        Some(Area::Around(self.centre?, shape, unit))
    }

    fn find<'s>(&self, call: &mut Call<'_>, sorted: Option<SortedRef<'s>>) -> Done<Vec<Found<'s>>> {
        /// The working memory of a place that was found, and is sorted.
        const FOUND_BYTES: usize = 96;
        let mut found = Vec::new();
        let (Some(sorted), Some(area)) = (sorted, self.area()) else {
            return Ok(found);
        };
        let enough = self.count.filter(|_| self.any);
        for scores in area.scores() {
            call.spend(2)?;
            let span = sorted.span(
                |score| score.number() < scores.start,
                |score| score.number() < scores.end,
            );
            for rank in sorted.ranks().iter_from(span.start).take(span.len()) {
                if Some(found.len()) == enough {
                    break;
                }
                call.spend(area.steps())?;
                let distance = area.distance_within(Point::of_score(rank.score));
                call.hold(distance.is_some().into(), FOUND_BYTES)?;
                found.extend(distance.map(|distance| Found {
                    member: rank.member,
                    score: rank.score,
                    distance,
                }));
            }
        }
        let nearest = (self.count.is_some() && !self.any).then_some(false);
        match self.descending.or(nearest) {
            Some(false) => found.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
            Some(true) => found.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
            None => {}
        }
        found.truncate(self.count.unwrap_or(usize::MAX));
        Ok(found)
    }

    fn answer(&self, call: &mut Call<'_>, found: &[Found<'_>]) -> Done {
        call.items(Answer::Array, found.len())?;
        for found in found {
            if self.details() > 0 {
                call.items(Answer::Array, 1 + self.details() as usize)?;
            }
            call.bulk(&found.member)?;
            if self.with_distance {
                answer_distance(call, found.distance)?;
            }
            if self.with_hash {
                call.integer(found.score.number() as i64)?;
            }
            if self.with_position {
                answer_point(call, Point::of_score(found.score))?;
            }
        }
        Ok(())
    }
}

fn read(space: &Keyspace, call: &mut Call<'_>, form: Form) -> Done {
    let sorted = space.read::<Sorted>(call.words[1])?;
    let query = Query::read(call, sorted, form, false)?;
    let found = query.find(call, sorted)?;
    query.answer(call, &found)
}

fn write(space: &mut Keyspace, call: &mut Call<'_>, form: Form) -> Done {
    let sorted = space.read::<Sorted>(call.words[1 + usize::from(form == Form::Search)])?;
    let query = Query::read(call, sorted, form, true)?;
    let found = query.find(call, sorted)?;
    let Some(key) = query.store else {
        return query.answer(call, &found);
    };
    let lengths = found.iter().map(|it| it.member.len());
    call.check_replacing(
        space,
        key,
        space.estimate().of_elements(Collection::Sorted, lengths),
    )?;
    let mut stored = Sorted::default();
    for found in found {
        call.spend(2)?;
        call.spend_bytes(found.member.len())?;
        let distance = Score::new(found.distance).filter(|_| query.stores_distance);
        stored.set(&found.member, distance.unwrap_or(found.score));
    }
    let count = stored.len();
    call.count(count)?;
    if form != Form::Search {
        space.events.begin_command("georadiusstore");
    }
    replace(space, key, stored, count);
    Ok(())
}

pub(super) fn georadius(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    write(space, call, Form::Radius)
}

pub(super) fn georadius_ro(space: &Keyspace, call: &mut Call<'_>) -> Done {
    read(space, call, Form::Radius)
}

pub(super) fn georadiusbymember(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    write(space, call, Form::RadiusByMember)
}

pub(super) fn georadiusbymember_ro(space: &Keyspace, call: &mut Call<'_>) -> Done {
    read(space, call, Form::RadiusByMember)
}

pub(super) fn geosearch(space: &Keyspace, call: &mut Call<'_>) -> Done {
    read(space, call, Form::Search)
}

pub(super) fn geosearchstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    write(space, call, Form::Search)
}
