//! Decides whether what the clients have seen is linearizable, with each write taking effect at most once.
//!
//! The history itself is not kept, only each state of an atomic register that can explain it. So histories that allow the same future
//! are one state of the model, and the number of gets needs no limit.

/// A write of the key, which is also the value that it writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Write {
    /// The write that is repeated.
    W,
    /// The write that comes beside it or after it.
    X,
    /// What the key holds when the scene begins.
    Earlier,
}

/// One state of the register. It is a number below 64, with two bits for each field.
#[derive(Clone, Copy)]
struct Explanation {
    value: u32,
    /// One bit for each write that has taken effect.
    applied: u32,
    /// What the slow get has read, or [`UNREAD`].
    read: u32,
}

const UNREAD: u32 = 3;

impl Explanation {
    fn bit(self) -> u64 {
        1 << (self.value | self.applied << 2 | self.read << 4)
    }

    /// Removes one explanation from a set.
    fn take(set: &mut u64) -> Explanation {
        let number = set.trailing_zeros();
        *set &= *set - 1;
        Explanation { value: number & 3, applied: number >> 2 & 3, read: number >> 4 }
    }
}

#[derive(Debug, Clone, Copy, Hash)]
pub struct History {
    /// One bit for each [`Explanation`].
    explanations: u64,
    begun: [bool; 2],
    is_reading: bool,
}

impl History {
    pub fn new() -> History {
        let first = Explanation { value: Write::Earlier as u32, applied: 0, read: UNREAD };
        History { explanations: first.bit(), begun: [false; 2], is_reading: false }
    }

    pub fn is_linearizable(&self) -> bool {
        self.explanations != 0
    }

    pub fn has_begun(&self, write: Write) -> bool {
        self.begun[write as usize]
    }

    pub fn begin(&mut self, write: Write) {
        self.begun[write as usize] = true;
        self.keep(|_| true);
    }

    /// An attempt of the write is acknowledged.
    pub fn end(&mut self, write: Write) {
        self.keep(|explanation| explanation.applied & 1 << write as u32 != 0);
    }

    /// A get that takes no time returns this value.
    pub fn see(&mut self, value: Write) {
        self.keep(|explanation| explanation.value == value as u32);
    }

    pub fn begin_slow_get(&mut self) {
        self.is_reading = true;
        self.keep(|_| true);
    }

    /// The slow get returns this value.
    pub fn end_slow_get(&mut self, value: Write) {
        self.keep(|explanation| explanation.read == value as u32);
    }

    /// Keeps the explanations that pass the test, and adds what the open operations can make of them.
    fn keep(&mut self, test: impl Fn(Explanation) -> bool) {
        let mut open = 0;
        while self.explanations != 0 {
            let explanation = Explanation::take(&mut self.explanations);
            if test(explanation) {
                open |= explanation.bit();
            }
        }
        while open != 0 {
            let from = Explanation::take(&mut open);
            self.explanations |= from.bit();
            for write in [0, 1] {
                if self.begun[write as usize] && from.applied & 1 << write == 0 {
                    open |= Explanation { value: write, applied: from.applied | 1 << write, ..from }.bit();
                }
            }
            if self.is_reading && from.read == UNREAD {
                open |= Explanation { read: from.value, ..from }.bit();
            }
            open &= !self.explanations;
        }
    }
}

#[test]
fn a_write_takes_effect_once_and_before_it_ends() {
    let mut open = History::new();
    open.begin(Write::W);
    open.begin(Write::X);
    let explains = |mut history: History, values: &[Write]| {
        values.iter().for_each(|value| history.see(*value));
        history.is_linearizable()
    };
    assert!(explains(open, &[Write::Earlier, Write::X, Write::W]));
    assert!(!explains(open, &[Write::W, Write::X, Write::W]));
    let mut ended = open;
    ended.end(Write::W);
    assert!(!explains(ended, &[Write::Earlier]));
    ended.end(Write::X);
    assert!(explains(ended, &[Write::W]) && !explains(ended, &[Write::X, Write::W]));
}
