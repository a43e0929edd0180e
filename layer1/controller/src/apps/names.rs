//! Random names of three words, for apps created without one.

use kit_pg::GenericClient;
use rand::seq::IndexedRandom as _;

use crate::error::{Error, Result};
use crate::store;

/// How many names are tried. With 100,000 of them the second one is hardly ever needed.
const ATTEMPTS: usize = 20;

const ANIMALS: [&str; 48] = [
    "badgers", "bears", "beavers", "bees", "camels", "cats", "cranes", "crows", "deer", "dolphins",
    "ducks", "eagles", "eels", "falcons", "finches", "foxes", "frogs", "geese", "goats", "hares",
    "hawks", "herons", "horses", "jays", "koalas", "larks", "lions", "lizards", "llamas", "moles",
    "moths", "newts", "otters", "owls", "pandas", "penguins", "pigeons", "rabbits", "ravens",
    "robins", "seals", "sheep", "snails", "storks", "swans", "tigers", "turtles", "whales",
];
const VERBS: [&str; 44] = [
    "bake", "build", "carry", "catch", "climb", "cook", "count", "dance", "dig", "draw", "dream",
    "drift", "explore", "find", "float", "fly", "follow", "gather", "glide", "greet", "guard",
    "hide", "hum", "jump", "juggle", "knit", "laugh", "listen", "mend", "paint", "plant", "play",
    "read", "rest", "ride", "roam", "run", "sail", "sing", "skate", "swim", "travel", "wander",
    "whistle",
];
const TOWNS: [&str; 48] = [
    "aarhus", "arles", "basel", "bath", "bergen", "bilbao", "bonn", "bruges", "cadiz", "como",
    "cork", "delft", "derby", "dijon", "dover", "essen", "evora", "faro", "genoa", "ghent", "graz",
    "jena", "kiel", "lecce", "leeds", "leiden", "linz", "lucca", "lugano", "malmo", "metz",
    "nantes", "narvik", "odense", "oslo", "parma", "porto", "riga", "siena", "split", "tartu",
    "toledo", "turku", "ulm", "vaasa", "verona", "york", "zadar",
];

/// A name that no existing app has. If another request takes it first, storing the app fails.
pub(crate) async fn unused(db: &impl GenericClient) -> Result<String> {
    for _ in 0..ATTEMPTS {
        let name = random();
        if !store::apps::is_name_taken(db, &name).await? {
            return Ok(name);
        }
    }
    Err(Error::invalid("cannot generate an unused app name: specify a name"))
}

pub fn random() -> String {
    let mut rng = rand::rng();
    let mut word = |words: &[&'static str]| words.choose(&mut rng).copied().unwrap_or("app");
    format!("{}-{}-{}", word(&ANIMALS), word(&VERBS), word(&TOWNS))
}
