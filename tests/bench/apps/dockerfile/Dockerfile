FROM images.flynn.localhost/dockerfile/base:1
RUN useradd --uid 1000 web
WORKDIR /app
COPY . .
USER web
EXPOSE 8000
CMD ["python3", "-m", "http.server", "--directory", "public", "8000"]
