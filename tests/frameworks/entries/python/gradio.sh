# Gradio has no generator, so this follows its "Quickstart".
generate() {
  new_directory
  poetry init --no-interaction --python '>=3.13,<4'
  poetry add gradio
  write app.py <<'PYTHON'
import gradio as gr

gr.set_static_paths(["static"])
demo = gr.Interface(fn=lambda name: f"Hello {name}", inputs="text", outputs="text", title="Hello from Gradio")
demo.launch()
PYTHON
}

static_directory=static
static_path=/gradio_api/file=static/

check() { expect_page / 'Hello from Gradio'; }
