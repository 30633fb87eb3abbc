//! A part of a state that is copied and hashed only when it changes. A step changes few parts, and tests are not optimized.

use std::cell::OnceCell;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use crate::model::Mixer;

#[derive(Clone, Default)]
pub struct Shared<T>(Rc<(T, OnceCell<u64>)>);

impl<T: Clone> Shared<T> {
    pub fn new(value: T) -> Shared<T> {
        Shared(Rc::new((value, OnceCell::new())))
    }

    pub fn edit(&mut self) -> &mut T {
        let (value, hash) = Rc::make_mut(&mut self.0);
        hash.take();
        value
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}

impl<T: Hash> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let (value, hash) = &*self.0;
        hasher.write_u64(*hash.get_or_init(|| hash_of(value)));
    }
}

pub fn hash_of(value: &impl Hash) -> u64 {
    let mut mixer = Mixer(0);
    value.hash(&mut mixer);
    mixer.finish()
}
