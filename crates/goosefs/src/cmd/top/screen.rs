//! Draws the live view. It changes no mode of the terminal, so a signal leaves nothing to restore.

use comfy_table::{CellAlignment, Table, presets};
use console::{Term, measure_text_width, truncate_str};
use std::io;

/// Names keep this many columns, even if the figures then do not fit.
const NAME_WIDTH_MIN: usize = 12;

pub struct Screen(Term);

/// The space for a view, in characters.
#[derive(Clone, Copy)]
pub struct Size {
    pub width: usize,
    pub height: usize,
}

impl Size {
    pub const UNLIMITED: Size = Size { width: usize::MAX, height: usize::MAX };
}

impl Screen {
    /// Returns `None` unless standard output is a terminal.
    pub fn open() -> Option<Screen> {
        Some(Term::buffered_stdout()).filter(Term::is_term).map(Screen)
    }

    pub fn size(&self) -> Size {
        let (height, width) = self.0.size();
        // The cursor takes the last line.
        Size { width: width.into(), height: height.saturating_sub(1).into() }
    }

    /// Replaces the screen's content by as much of `view` as fits.
    pub fn draw(&self, view: &str) -> io::Result<()> {
        let size = self.size();
        self.0.move_cursor_to(0, 0)?;
        self.0.clear_to_end_of_screen()?;
        for line in view.lines().take(size.height) {
            self.0.write_line(&truncate_str(line, size.width, ""))?;
        }
        self.0.flush()
    }
}

/// Formats rows that have a name and then figures. Names are escaped, and lose their start if `width` requires it.
pub fn table(mut rows: Vec<Vec<String>>, width: usize) -> String {
    let column_width = |index: usize| rows.iter().filter_map(|row| row.get(index)).map(String::len).max();
    let figure_widths: Vec<usize> = (1..).map_while(column_width).collect();
    let remaining = |gap: u16| width.saturating_sub(figure_widths.iter().map(|it| it + usize::from(gap)).sum());
    let gap = if remaining(2) >= 2 * NAME_WIDTH_MIN { 2 } else { 1 };
    for name in rows.iter_mut().filter_map(|row| row.first_mut()) {
        *name = keep_end(&types::printable(name), remaining(gap).max(NAME_WIDTH_MIN));
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows);
    for (index, column) in table.column_iter_mut().enumerate() {
        if index == 0 {
            column.set_padding((0, 0));
        } else {
            column.set_padding((gap, 0)).set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt() + "\n"
}

fn keep_end(name: &str, width: usize) -> String {
    if measure_text_width(name) <= width {
        return name.to_owned();
    }
    let ends = name.char_indices().rev().map(|(start, _)| &name[start..]);
    format!("…{}", ends.take_while(|end| measure_text_width(end) < width).last().unwrap_or_default())
}
