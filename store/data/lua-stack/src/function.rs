//! A function for scripts that borrows its arguments.

use crate::values::Values;
use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Number};
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, PoisonError};

/// The upvalues of [`enter`]: the address of its [`Callback`], [`push_values`], and the function of
/// mlua that runs the [`Epilogue`].
const CALLBACK: c_int = 1;
const PUSH_VALUES: c_int = 2;
const RUN_EPILOGUE: c_int = 3;

/// An argument, as long as its function runs.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Argument<'a> {
    Text(&'a [u8]),
    Number(Number),
    Other,
}

/// Rare work that needs the interpreter, after the results are created. Its error is raised
/// instead of them. On Lua's call stack, the script is at level 2.
pub type Epilogue = Box<dyn FnOnce(&Lua) -> mlua::Result<()> + Send>;

type Run = dyn Fn(&[Argument<'_>], &mut Values) -> Option<Epilogue> + Send + Sync;

struct Callback {
    run: Box<Run>,
    /// Keeps its buffers between calls.
    results: Mutex<Values>,
    epilogue: Mutex<Option<Epilogue>>,
}

/// Those of all functions of an interpreter. Its application data outlives its last finalizer.
#[derive(Default)]
struct Callbacks(Vec<Arc<Callback>>);

/// A Lua function that calls `run` with its arguments, and with an empty list for its results.
/// `run` must set the limit of that list. It lives as long as the interpreter. Its panic is treated
/// like that of any function of mlua.
///
/// # Errors
/// If the interpreter lacks memory.
pub fn function(
    lua: &Lua,
    run: impl Fn(&[Argument<'_>], &mut Values) -> Option<Epilogue> + Send + Sync + 'static,
) -> mlua::Result<Function> {
    let callback =
        Callback { run: Box::new(run), results: Mutex::default(), epilogue: Mutex::default() };
    let callback = Arc::new(callback);
    let address = Arc::as_ptr(&callback).cast_mut().cast();
    if lua.app_data_ref::<Callbacks>().is_none() {
        lua.set_app_data(Callbacks::default());
    }
    lua.app_data_mut::<Callbacks>().expect("it was set above").0.push(callback.clone());

    let run_epilogue = lua.create_function(move |lua, ()| {
        let epilogue = callback.epilogue.lock().unwrap_or_else(PoisonError::into_inner).take();
        epilogue.map_or(Ok(()), |epilogue| epilogue(lua))
    })?;

    // SAFETY: the stack has `run_epilogue`, and gets the other two upvalues below it. A function
    // begins with 20 free places.
    unsafe {
        lua.exec_raw(run_epilogue, |thread| {
            ffi::lua_pushlightuserdata(thread, address);
            ffi::lua_insert(thread, CALLBACK);
            ffi::lua_pushcfunction(thread, push_values);
            ffi::lua_insert(thread, PUSH_VALUES);
            ffi::lua_pushcclosure(thread, enter, RUN_EPILOGUE);
        })
    }
}

/// How a call continues after its results have replaced its arguments.
enum Next {
    Return,
    RunEpilogue,
    /// The error of the results is at the top of the stack.
    Raise,
}

/// What Lua calls. It owns nothing, so errors may skip it.
unsafe extern "C-unwind" fn enter(thread: *mut lua_State) -> c_int {
    // SAFETY: `function` has set the upvalues. Only the library `debug` could change them, which
    // mlua loads only in unsafe code. The interpreter keeps the callback.
    unsafe {
        let callback =
            &*ffi::lua_touserdata(thread, ffi::lua_upvalueindex(CALLBACK)).cast::<Callback>();
        match callback.call(thread) {
            Next::Return => {}
            Next::RunEpilogue => {
                ffi::luaL_checkstack(thread, 1, std::ptr::null());
                ffi::lua_pushvalue(thread, ffi::lua_upvalueindex(RUN_EPILOGUE));
                ffi::lua_call(thread, 0, 0);
            }
            Next::Raise => ffi::lua_error(thread),
        }
        ffi::lua_gettop(thread)
    }
}

impl Callback {
    /// Replaces the arguments on the stack by the results. It raises no error.
    ///
    /// # Safety
    /// `thread` runs [`enter`].
    unsafe fn call(&self, thread: *mut lua_State) -> Next {
        // A finalizer, or `run` itself, can call the function again.
        let mut kept = self.results.try_lock();
        let mut fresh = Values::default();
        let results = kept.as_deref_mut().unwrap_or(&mut fresh);

        // SAFETY: the stack keeps the arguments until `run` has returned.
        let run = || (self.run)(&unsafe { arguments(thread) }, results);
        let epilogue = catch_unwind(AssertUnwindSafe(run))
            .unwrap_or_else(|panic| Some(Box::new(move |_| resume_unwind(panic))));

        // SAFETY: no argument is borrowed any more.
        let is_pushed = unsafe { replace_stack(thread, results) };
        results.clear();

        match epilogue {
            _ if !is_pushed => Next::Raise,
            None => Next::Return,
            epilogue => {
                *self.epilogue.lock().unwrap_or_else(PoisonError::into_inner) = epilogue;
                Next::RunEpilogue
            }
        }
    }
}

/// # Safety
/// `thread` runs a C function, and its stack keeps the arguments for `'a`.
unsafe fn arguments<'a>(thread: *mut lua_State) -> Vec<Argument<'a>> {
    // SAFETY: the indexes are on the stack. Nothing is converted, so nothing is allocated. Lua
    // neither moves nor changes a string.
    unsafe {
        let argument = |index| match ffi::lua_type(thread, index) {
            ffi::LUA_TNUMBER => Argument::Number(ffi::lua_tonumber(thread, index)),
            ffi::LUA_TSTRING => {
                let mut len = 0;
                let start = ffi::lua_tolstring(thread, index, &raw mut len);
                Argument::Text(std::slice::from_raw_parts(start.cast(), len))
            }
            _ => Argument::Other,
        };
        (1..=ffi::lua_gettop(thread)).map(argument).collect()
    }
}

/// Leaves only the values on the stack, or else their error and `false`. It raises no error.
///
/// # Safety
/// `thread` runs [`enter`].
unsafe fn replace_stack(thread: *mut lua_State, values: &Values) -> bool {
    // SAFETY: the empty stack has 20 free places. Errors end at `lua_pcall`, and `values` outlives
    // that call.
    unsafe {
        ffi::lua_settop(thread, 0);
        if values.is_one_scalar() {
            values.push(thread);
            return true;
        }

        ffi::lua_pushvalue(thread, ffi::lua_upvalueindex(PUSH_VALUES));
        ffi::lua_pushlightuserdata(thread, std::ptr::from_ref(values).cast_mut().cast());
        ffi::lua_pcall(thread, 1, ffi::LUA_MULTRET, 0) == ffi::LUA_OK
    }
}

/// Returns the [`Values`] whose address is its argument. It owns nothing, so errors may skip it.
unsafe extern "C-unwind" fn push_values(thread: *mut lua_State) -> c_int {
    // SAFETY: only `replace_stack` calls it. No script can reach an upvalue of a C function.
    unsafe {
        let values = &*ffi::lua_touserdata(thread, 1).cast::<Values>();
        ffi::lua_settop(thread, 0);
        values.push(thread);
        ffi::lua_gettop(thread)
    }
}
