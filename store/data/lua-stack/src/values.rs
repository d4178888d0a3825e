//! Describes Lua values, and creates them.

use bytes::Bytes;
use mlua::ffi::{self, lua_State};
use mlua::{FromLuaMulti, Lua, Number};
use std::ffi::{CStr, c_int};

/// Deeper tables are an error, because each level takes a frame of the thread's stack.
const DEPTH_MAX: usize = 4_000;
/// [`Values::clear`] keeps buffers up to this size.
const KEPT_LEN_BYTES: usize = 32 << 10;
/// [`Values::shared_text`] copies texts up to this size.
const COPIED_LEN_MAX_BYTES: usize = 1 << 10;
/// The stack of a C function has at most this many places: `LUAI_MAXCSTACK`.
const STACK_MAX: c_int = 8_000;
/// The text of Lua's own error.
const NO_MEMORY: &CStr = c"not enough memory";

#[derive(Clone, Copy, Debug)]
enum Item {
    Nil,
    Null,
    Boolean(bool),
    Number(Number),
    /// With its length. Its bytes are the next ones in [`Values::texts`].
    Text(usize),
    /// The next one of [`Values::shared`].
    SharedText,
    /// With the capacity of the table.
    Array(c_int),
    Map(c_int),
    End,
}

/// A list of Lua values that do not exist yet.
///
/// Any order of calls is safe. A table without its [`end`](Values::end) ends with the list. An
/// `end` without a table ends the list. A key without a value gets nil.
#[derive(Default, Debug)]
pub struct Values {
    items: Vec<Item>,
    texts: Vec<u8>,
    shared: Vec<Bytes>,
    len_bytes: usize,
    len_max_bytes: usize,
}

impl Values {
    /// An empty list that keeps at most `len_max_bytes`. Beyond that, its creation fails like an
    /// allocation of Lua.
    #[must_use]
    pub fn new(len_max_bytes: usize) -> Values {
        Values { len_max_bytes, ..Values::default() }
    }

    /// Changes the limit of an empty list.
    pub fn set_limit(&mut self, len_max_bytes: usize) {
        assert_eq!(self.len_bytes, 0, "a list that has dropped an item stays too large");
        self.len_max_bytes = len_max_bytes;
    }

    /// The size of the list. The values need about as much in Lua.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    pub fn nil(&mut self) {
        self.add(Item::Nil, &[]);
    }

    /// The light userdata with the address 0, which `cjson` uses for JSON's `null`.
    pub fn null(&mut self) {
        self.add(Item::Null, &[]);
    }

    pub fn boolean(&mut self, flag: bool) {
        self.add(Item::Boolean(flag), &[]);
    }

    pub fn number(&mut self, number: Number) {
        self.add(Item::Number(number), &[]);
    }

    pub fn text(&mut self, text: &[u8]) {
        self.add(Item::Text(text.len()), text);
    }

    /// As [`Values::text`], but the list keeps no copy of a long one.
    pub fn shared_text(&mut self, text: &Bytes) {
        if text.len() <= COPIED_LEN_MAX_BYTES {
            return self.text(text);
        }

        self.len_bytes = self.len_bytes.saturating_add(text.len());
        self.add(Item::SharedText, &[]);
        if !self.is_too_large() {
            self.shared.push(text.clone());
        }
    }

    /// Begins a table. The next values get the indexes from 1 on, and a nil leaves a gap.
    pub fn begin_array(&mut self, capacity: usize) {
        self.add(Item::Array(table_capacity(capacity)), &[]);
    }

    /// Begins a table. The next values are its keys and their values, in turn.
    pub fn begin_map(&mut self, capacity: usize) {
        self.add(Item::Map(table_capacity(capacity)), &[]);
    }

    /// Ends the innermost table.
    pub fn end(&mut self) {
        self.add(Item::End, &[]);
    }

    #[inline]
    fn add(&mut self, item: Item, text: &[u8]) {
        self.len_bytes = self.len_bytes.saturating_add(size_of::<Item>() + text.len());
        if !self.is_too_large() {
            self.items.push(item);
            self.texts.extend_from_slice(text);
        }
    }

    fn is_too_large(&self) -> bool {
        self.len_bytes > self.len_max_bytes
    }

    pub(crate) fn clear(&mut self) {
        if self.len_bytes > KEPT_LEN_BYTES {
            *self = Values::new(self.len_max_bytes);
        }
        self.items.clear();
        self.texts.clear();
        self.shared.clear();
        self.len_bytes = 0;
    }

    /// Creates the values in an interpreter.
    ///
    /// # Errors
    /// If the list or the interpreter lacks memory, if a key is nil or NaN, or if the values exceed
    /// Lua's stack. Only garbage is left then.
    pub fn create<T: FromLuaMulti>(&self, lua: &Lua) -> mlua::Result<T> {
        // SAFETY: `exec_raw` passes a protected state. The closure owns only a reference, and
        // cannot panic.
        let created = unsafe { lua.exec_raw((), |state| self.push(state)) };
        created.map_err(|error| match error {
            mlua::Error::RuntimeError(text)
                if text.as_bytes().starts_with(NO_MEMORY.to_bytes()) =>
            {
                mlua::Error::MemoryError(text)
            }
            other => other,
        })
    }

    /// Whether [`Values::push`] raises no error, because it neither allocates nor grows the stack.
    pub(crate) fn is_one_scalar(&self) -> bool {
        !self.is_too_large()
            && matches!(self.items[..], [Item::Nil | Item::Boolean(_) | Item::Number(_)])
    }

    /// Pushes all values.
    ///
    /// # Safety
    /// `state` runs a C function, and has a free place on its stack. Unless
    /// [`Values::is_one_scalar`], the caller must be ready for an error of Lua.
    pub(crate) unsafe fn push(&self, state: *mut lua_State) {
        let mut reader = Reader {
            state,
            items: self.items.iter(),
            texts: &self.texts,
            shared: self.shared.iter(),
        };

        // SAFETY: the caller's promises are those of the reader.
        unsafe {
            if self.is_too_large() {
                reader.raise(NO_MEMORY);
            }
            while reader.push_next(0) {
                if reader.items.len() > 0 {
                    reader.reserve(1);
                }
            }
        }
    }
}

/// Lua's tables hold fewer elements. A capacity is only a hint.
fn table_capacity(capacity: usize) -> c_int {
    capacity.min(1 << 24) as c_int
}

/// It has no destructor, so an error of Lua can skip it.
struct Reader<'a> {
    state: *mut lua_State,
    items: std::slice::Iter<'a, Item>,
    texts: &'a [u8],
    shared: std::slice::Iter<'a, Bytes>,
}

impl Reader<'_> {
    /// Pushes the next value. Returns `false` and pushes nothing at the end of a table, or of the
    /// list.
    ///
    /// # Safety
    /// As [`Values::push`].
    unsafe fn push_next(&mut self, depth: usize) -> bool {
        let state = self.state;

        // SAFETY: each arm leaves one value in the free place.
        unsafe {
            match self.items.next().copied() {
                None | Some(Item::End) => return false,
                Some(Item::Nil) => ffi::lua_pushnil(state),
                Some(Item::Null) => ffi::lua_pushlightuserdata(state, std::ptr::null_mut()),
                Some(Item::Boolean(flag)) => ffi::lua_pushboolean(state, flag.into()),
                Some(Item::Number(number)) => ffi::lua_pushnumber(state, number),
                Some(Item::Text(len)) => {
                    let text = self.texts.split_off(..len).unwrap_or_default();
                    self.push_text(text);
                }
                Some(Item::SharedText) => {
                    let text = self.shared.next().map_or(&[][..], |text| text);
                    self.push_text(text);
                }
                Some(Item::Array(capacity)) => self.push_array(capacity, depth),
                Some(Item::Map(capacity)) => self.push_map(capacity, depth),
            }
        }
        true
    }

    /// # Safety
    /// As [`Values::push`].
    unsafe fn push_text(&self, text: &[u8]) {
        // The pointer of an empty slice is dangling.
        let start = if text.is_empty() { c"".as_ptr() } else { text.as_ptr().cast() };
        // SAFETY: Lua copies the text into the free place.
        unsafe { ffi::lua_pushlstring_(self.state, start, text.len()) };
    }

    /// # Safety
    /// As [`Values::push`].
    unsafe fn push_array(&mut self, capacity: c_int, depth: usize) {
        // SAFETY: the stack has room for the table and one value, which `lua_rawseti` pops.
        unsafe {
            self.begin_table(capacity, 0, depth);
            let mut index: c_int = 0;
            while self.push_next(depth + 1) {
                index = index.saturating_add(1);
                ffi::lua_rawseti_(self.state, -2, index);
            }
        }
    }

    /// # Safety
    /// As [`Values::push`].
    unsafe fn push_map(&mut self, capacity: c_int, depth: usize) {
        // SAFETY: the stack has room for the table, a key and a value. `lua_rawset` pops the two.
        unsafe {
            self.begin_table(0, capacity, depth);
            while self.push_next(depth + 1) {
                if !self.push_next(depth + 1) {
                    ffi::lua_pushnil(self.state);
                    ffi::lua_rawset(self.state, -3);
                    return;
                }
                ffi::lua_rawset(self.state, -3);
            }
        }
    }

    /// Pushes a table, and leaves two free places above it.
    ///
    /// # Safety
    /// As [`Values::push`].
    unsafe fn begin_table(&self, indexes: c_int, keys: c_int, depth: usize) {
        // SAFETY: the free place takes the table, or the text of the error.
        unsafe {
            if depth >= DEPTH_MAX {
                self.raise(c"stack overflow (too many nested tables)");
            }
            self.reserve(3);
            ffi::lua_createtable(self.state, indexes, keys);
        }
    }

    /// Makes room for `count` values.
    ///
    /// # Safety
    /// The caller must be ready for an error of Lua.
    unsafe fn reserve(&self, count: c_int) {
        // SAFETY: a function begins with 20 free places. So an empty stack has room for the text.
        unsafe {
            if ffi::lua_checkstack(self.state, count) == 0 {
                // A caller may try again with more memory, so the two causes must differ.
                let is_full = ffi::lua_gettop(self.state) + count > STACK_MAX;
                ffi::lua_settop(self.state, 0);
                self.raise(if is_full { c"stack overflow (too many results)" } else { NO_MEMORY });
            }
        }
    }

    /// # Safety
    /// The stack has a free place, and the caller is ready for an error of Lua.
    unsafe fn raise(&self, text: &CStr) -> ! {
        // SAFETY: these are the promises of the caller.
        unsafe {
            ffi::lua_pushstring_(self.state, text.as_ptr());
            ffi::lua_error(self.state)
        }
    }
}
