//! Instructions and jumps between them (RFC 9669).

use crate::map::Map;

/// One instruction as the kernel reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Instruction {
    code: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

/// A register. A call has its arguments in R1 to R5 and its result in R0, and keeps R6 to R9. R10
/// is the end of the stack of 512 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Register {
    R0,
    R1,
    R2,
    R3,
    R4,
    R5,
    R6,
    R7,
    R8,
    R9,
    R10,
}

/// The size of a load or store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Width {
    /// A word of 4 bytes.
    Word = 0x00,
    /// A half word of 2 bytes.
    Half = 0x08,
    Byte = 0x10,
    /// A double word of 8 bytes.
    Double = 0x18,
}

/// Helper functions of the kernel. bpf-helpers(7) describes their arguments and results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum Helper {
    /// `bpf_map_lookup_elem`.
    MapLookup = 1,
    /// `bpf_skb_store_bytes`.
    StoreBytes = 9,
    /// `bpf_l3_csum_replace`.
    ReplaceL3Checksum = 10,
    /// `bpf_redirect`.
    Redirect = 23,
    /// `bpf_skb_load_bytes`.
    LoadBytes = 26,
    /// `bpf_skb_change_type`.
    ChangeType = 32,
    /// `bpf_fib_lookup`.
    FibLookup = 69,
    /// `bpf_sk_lookup_tcp`.
    LookupTcp = 84,
    /// `bpf_sk_release`.
    ReleaseSocket = 86,
    /// `bpf_redirect_peer`, since Linux 5.10.
    RedirectPeer = 155,
}

/// The target of jumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label(usize);

/// A jump without a target, backwards, or too far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the jump at instruction {0} has no valid target")]
pub struct AssembleError(usize);

/// Builds a program instruction by instruction.
///
/// ```
/// use kit_bpf::{Assembler, Register::{R0, R1}, Width};
/// let mut code = Assembler::new();
/// let no = code.label();
/// code.load(Width::Word, R1, R1, 0);
/// code.set(R0, 0);
/// code.if_not_equal(R1, 7, no);
/// code.set(R0, 1);
/// code.place(no);
/// code.exit();
/// assert_eq!(code.finish()?.len(), 5);
/// # Ok::<(), kit_bpf::AssembleError>(())
/// ```
#[derive(Debug, Default)]
pub struct Assembler {
    code: Vec<Instruction>,
    /// The jumps, as indices of their instructions with their labels.
    jumps: Vec<(usize, Label)>,
    /// The instruction of each label. None until it is placed.
    places: Vec<Option<usize>>,
}

const LOAD: u8 = 0x61;
const STORE: u8 = 0x63;
const LOAD_MAP: u8 = 0x18;
const MOVE: u8 = 0xb7;
const MOVE_REGISTER: u8 = 0xbf;
const ADD: u8 = 0x07;
const AND: u8 = 0x57;
const AND_REGISTER: u8 = 0x5f;
const OR_REGISTER: u8 = 0x4f;
const SHIFT_RIGHT: u8 = 0x77;
const JUMP: u8 = 0x05;
const IF_EQUAL: u8 = 0x15;
const IF_EQUAL_REGISTER: u8 = 0x1d;
const IF_NOT_EQUAL: u8 = 0x55;
const IF_NOT_EQUAL_REGISTER: u8 = 0x5d;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
/// As the source register: the value is the file descriptor of a map.
const IS_A_MAP: u8 = 1;

impl Assembler {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a label, which has to be placed later.
    pub fn label(&mut self) -> Label {
        self.places.push(None);
        Label(self.places.len() - 1)
    }

    /// Places `label` at the next instruction. Jumps only go forward, so every program ends.
    pub fn place(&mut self, label: Label) {
        self.places[label.0] = Some(self.code.len());
    }

    /// `to = *(base + offset)`, zero-extended.
    pub fn load(&mut self, width: Width, to: Register, base: Register, offset: i16) {
        self.push(LOAD | width as u8, to, base as u8, offset, 0);
    }

    /// `*(base + offset) = from`.
    pub fn store(&mut self, width: Width, base: Register, offset: i16, from: Register) {
        self.push(STORE | width as u8, base, from as u8, offset, 0);
    }

    /// `to = value`, sign-extended.
    pub fn set(&mut self, to: Register, value: i32) {
        self.push(MOVE, to, 0, 0, value);
    }

    /// `to = from`.
    pub fn copy(&mut self, to: Register, from: Register) {
        self.push(MOVE_REGISTER, to, from as u8, 0, 0);
    }

    /// `to = address of the map`.
    pub fn map(&mut self, to: Register, map: &Map) {
        self.push(LOAD_MAP, to, IS_A_MAP, 0, map.descriptor());
        self.push(0, Register::R0, 0, 0, 0);
    }

    /// `to = R10 + offset`: an address on the stack.
    pub fn on_stack(&mut self, to: Register, offset: i16) {
        self.copy(to, Register::R10);
        self.push(ADD, to, 0, 0, i32::from(offset));
    }

    /// `to &= value`.
    pub fn and(&mut self, to: Register, value: i32) {
        self.push(AND, to, 0, 0, value);
    }

    /// `to &= from`.
    pub fn and_register(&mut self, to: Register, from: Register) {
        self.push(AND_REGISTER, to, from as u8, 0, 0);
    }

    /// `to |= from`.
    pub fn or_register(&mut self, to: Register, from: Register) {
        self.push(OR_REGISTER, to, from as u8, 0, 0);
    }

    /// `to >>= bits`.
    pub fn shift_right(&mut self, to: Register, bits: i32) {
        self.push(SHIFT_RIGHT, to, 0, 0, bits);
    }

    pub fn jump(&mut self, label: Label) {
        self.jump_with(JUMP, Register::R0, 0, 0, label);
    }

    /// Jumps to the label if the register is equal to the sign-extended `value`.
    pub fn if_equal(&mut self, register: Register, value: i32, label: Label) {
        self.jump_with(IF_EQUAL, register, 0, value, label);
    }

    /// Jumps to the label if the registers are equal.
    pub fn if_same(&mut self, register: Register, other: Register, label: Label) {
        self.jump_with(IF_EQUAL_REGISTER, register, other as u8, 0, label);
    }

    /// Jumps to the label unless the register is equal to the sign-extended `value`.
    pub fn if_not_equal(&mut self, register: Register, value: i32, label: Label) {
        self.jump_with(IF_NOT_EQUAL, register, 0, value, label);
    }

    /// Jumps to the label unless the registers are equal.
    pub fn if_not_same(&mut self, register: Register, other: Register, label: Label) {
        self.jump_with(IF_NOT_EQUAL_REGISTER, register, other as u8, 0, label);
    }

    /// Calls a helper function. R0 has the result, and R1 to R5 lose their values.
    pub fn call(&mut self, helper: Helper) {
        self.push(CALL, Register::R0, 0, 0, helper as i32);
    }

    /// Ends the program. R0 is its result.
    pub fn exit(&mut self) {
        self.push(EXIT, Register::R0, 0, 0, 0);
    }

    /// Resolves the jumps and returns the program.
    pub fn finish(mut self) -> Result<Vec<Instruction>, AssembleError> {
        for (at, label) in &self.jumps {
            let next = at + 1;
            let distance = self.places[label.0].and_then(|place| place.checked_sub(next));
            let distance = distance.and_then(|distance| i16::try_from(distance).ok());
            self.code[*at].offset = distance.ok_or(AssembleError(*at))?;
        }
        Ok(self.code)
    }

    fn jump_with(&mut self, code: u8, register: Register, from: u8, value: i32, label: Label) {
        self.jumps.push((self.code.len(), label));
        self.push(code, register, from, 0, value);
    }

    fn push(&mut self, code: u8, to: Register, from: u8, offset: i16, value: i32) {
        let registers = to as u8 | from << 4;
        self.code.push(Instruction { code, registers, offset, value });
    }
}

#[cfg(test)]
mod tests {
    use super::Register::{R0, R1, R10};
    use super::*;

    #[test]
    fn instructions_have_the_form_of_the_standard() {
        let mut code = Assembler::new();
        let end = code.label();
        code.load(Width::Half, R1, R10, -4);
        code.store(Width::Byte, R10, -8, R1);
        code.if_not_equal(R1, -1, end);
        code.set(R0, 3);
        code.place(end);
        code.exit();
        let bytes: Vec<_> = code
            .finish()
            .unwrap()
            .iter()
            .map(|one| (one.code, one.registers, one.offset, one.value))
            .collect();
        // RFC 9669 §3: LDX|H|MEM, STX|B|MEM, JMP|JNE|K, ALU64|MOV|K, JMP|EXIT.
        let wanted = [
            (0x69, 0xa1, -4, 0),
            (0x73, 0x1a, -8, 0),
            (0x55, 0x01, 1, -1),
            (0xb7, 0x00, 0, 3),
            (0x95, 0x00, 0, 0),
        ];
        assert_eq!(bytes, wanted);
    }

    #[test]
    fn a_jump_to_nowhere_or_backwards_is_an_error() {
        let mut code = Assembler::new();
        let nowhere = code.label();
        code.exit();
        code.jump(nowhere);
        assert_eq!(code.finish().unwrap_err(), AssembleError(1));
        let mut code = Assembler::new();
        let back = code.label();
        code.place(back);
        code.jump(back);
        assert!(code.finish().is_err());
    }
}
